"""The `manage.py leaselib` command."""

import argparse
import contextlib
import logging
import os
from collections.abc import Iterator
from typing import Any

from django.core.management import BaseCommand, CommandError

from leaselib._util.hidden import hide
from leaselib.integrations import _command
from leaselib.integrations.django import _checks
from leaselib.integrations.django._scheduler import project_scheduler

_LOG_LEVELS = {0: logging.WARNING, 1: logging.INFO, 2: logging.DEBUG, 3: logging.DEBUG}


class _ExtractDjangoOptions(argparse.Action):
    """Apply the standard options, such as --settings, that follow the subcommand. Store the other arguments."""

    def __call__(
        self, parser: argparse.ArgumentParser, namespace: argparse.Namespace, values: Any, _option: str | None = None
    ) -> None:
        standard = BaseCommand().create_parser(parser.prog, "", add_help=False, allow_abbrev=False)
        standard.called_from_command_line = getattr(parser, "called_from_command_line", None)
        end = values.index("--") if "--" in values else len(values)
        _, others = standard.parse_known_args(values[:end], namespace)
        setattr(namespace, self.dest, others + values[end:])


class Command(BaseCommand):
    """Run a worker, or forward the arguments to the leaselib CLI."""

    help = _command.HELP
    requires_system_checks = ()

    def add_arguments(self, parser: argparse.ArgumentParser) -> None:
        parser.add_argument("arguments", nargs=argparse.REMAINDER, action=_ExtractDjangoOptions, metavar="...")
        parser.add_argument("--skip-checks", action="store_true", help="Skip the system checks of worker and check.")
        _command.describe_commands(parser, "format_help")

    def handle(self, *_args: Any, arguments: list[str], verbosity: int, **options: Any) -> None:
        arguments = list(map(hide, arguments))
        if arguments[:1] in (["worker"], ["check"]) and not options["skip_checks"]:
            self.check(tags=[_checks.TAG])
        # These options select the project, so the commands that the output suggests must repeat them.
        repeated = [f"--{name}={options[name]}" for name in ("settings", "pythonpath") if options.get(name)]
        with _output_options(options):
            code = _command.run(
                project_scheduler,
                project_scheduler.url,
                arguments,
                log_level=_LOG_LEVELS[verbosity],
                host_options=repeated,
            )
        if code:
            raise CommandError(f"leaselib exited with status {int(code)}.", returncode=code)


@contextlib.contextmanager
def _output_options(options: dict[str, Any]) -> Iterator[None]:
    """Apply --no-color, and the `stdout` and `stderr` arguments of `call_command`."""
    with contextlib.ExitStack() as stack:
        if options.get("stdout"):
            stack.enter_context(contextlib.redirect_stdout(options["stdout"]))
        if options.get("stderr"):
            stack.enter_context(contextlib.redirect_stderr(options["stderr"]))
        if options["no_color"] and "NO_COLOR" not in os.environ:
            os.environ["NO_COLOR"] = "1"
            stack.callback(os.environ.pop, "NO_COLOR")
        yield
