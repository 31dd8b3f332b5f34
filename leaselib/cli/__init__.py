"""The command line: `leaselib`, which is `python -m leaselib`.

A command is a function, or a module with a function `run`: it takes the arguments and returns the exit code. Its text
is the command's help. It may raise StoreError (trouble) and ConfigurationError (wrong use), whose messages are printed.
`_store` opens a store without making one and reads it, `_text` writes tables and JSON. All of it runs
in the main thread.
"""

from __future__ import annotations

import argparse
import inspect
import io
import os
import sys
import textwrap
from collections.abc import Sequence
from typing import Any, NoReturn

import leaselib
from leaselib.cli import _check, _dashboard, _demo, _instances, _purge, _runs, _schema, _status, _steer
from leaselib.cli._text import complain, say_json
from leaselib.errors import ConfigurationError, StoreError
from leaselib.stores._urls import mask_url

__all__ = ["main"]

VARIABLE = "LEASELIB_URL"
STEERED = "--why --by --timeout --json"
COMMANDS: dict[str, tuple[Any, str]] = {
    "demo": (_demo, "--plain --json"),
    "status": (_status, "url [jobs] --timeout --json --tokens"),
    "instances": (_instances, "url [jobs] --timeout --limit --json"),
    "runs": (_runs, "url job --timeout --limit --attempts --json --tokens"),
    "watch": (_status.watch, "url [jobs] --timeout --interval --count --plain --json"),
    "dashboard": (_dashboard, "url --timeout --host --port --acts"),
    "pause": (_steer.pause, f"url [job] --until {STEERED}"),
    "resume": (_steer.resume, f"url [job] {STEERED}"),
    "run": (_steer.run, f"url job --wait --detach {STEERED}"),
    "cancel": (_steer.cancel, f"url job [slot] {STEERED}"),
    "reschedule": (_steer.reschedule, f"url job --every --cron --tz --back {STEERED}"),
    "log": (_steer.log, "url --timeout --limit --json"),
    "check": (_check, "url --timeout --json"),
    "purge": (_purge, "url job --timeout --force -y/--yes --json"),
    "schema": (_schema, "url --timeout --grant --read-only"),
}
"""Each command, and the arguments that it takes; in brackets those that may be left out."""


def seconds(text: str) -> float:
    if not 0.01 <= (value := float(text)) <= 86_400:
        raise argparse.ArgumentTypeError("expected a number of seconds from 0.01 to 86400")
    return value


def count(text: str) -> int:
    if not 1 <= (value := int(text)) <= 10**9:
        raise argparse.ArgumentTypeError("expected a whole number from 1")
    return value


ARGUMENTS: dict[str, Any] = {
    "url": {
        "metavar": "URL",
        "help": f"the store, such as sqlite:///jobs.db, redis://host/0 or postgresql://user@host/database; may be left "
        f"out if the environment variable {VARIABLE} holds it, which keeps a password out of the list of processes",
    },
    "job": {"metavar": "JOB", "help": "the job's name; write -- before one that begins with a dash"},
    "jobs": {"metavar": "JOB", "help": "only that job, or else those whose names hold this"},
    "slot": {"metavar": "SLOT", "help": "when the run was due, as `leaselib status` shows it"},
    "--until": {"metavar": "WHEN", "help": "when the pause ends: '2026-12-24 08:00', 18:00, 2h (default: by `resume`)"},
    "--why": {"metavar": "TEXT", "default": "", "help": "the reason, which others are shown"},
    "--by": {"metavar": "NAME", "help": "who does it (default: this user and machine)"},
    "--wait": {
        "type": seconds,
        "default": 30,
        "metavar": "S",
        "help": "seconds for an instance to take the run (default: 30)",
    },
    "--detach": "don't wait for the run's end",
    "--every": {"metavar": "5min", "help": "due at whole multiples of that since 1970"},
    "--cron": {"metavar": "EXPRESSION", "help": "due as that says, such as '0 6 * * *'"},
    "--tz": {"metavar": "ZONE", "help": "the zone of --cron, such as Europe/Paris (default: UTC)"},
    "--back": "due as its programs say, again",
    "--timeout": {"type": seconds, "default": 10, "metavar": "S", "help": "seconds to wait for answers (default: 10)"},
    "--limit": {"type": count, "default": 20, "metavar": "N", "help": "so many of the newest (default: 20)"},
    "--interval": {"type": seconds, "default": 2, "metavar": "S", "help": "seconds between looks (default: 2)"},
    "--count": {"type": count, "metavar": "N", "help": "end after so many looks"},
    "--host": {"default": "127.0.0.1", "metavar": "HOST", "help": "listen there (default: only for this machine)"},
    "--port": {"type": count, "default": 8765, "metavar": "N", "help": "on this port (default: 8765)"},
    "--acts": "let whoever opens it pause, run, cancel and reschedule jobs",
    "--grant": {"metavar": "ROLE", "help": "add what this role needs to use the schema"},
    "--read-only": "with --grant: no more than to look",
    "--attempts": "each attempt of a run, its checkpoint and its error",
    "--force": "remove unfinished runs too, also those under way",
    "-y/--yes": "don't ask",
    "--plain": "lines only, nothing is drawn in place",
    "--json": "one line of JSON for programs",
    "--tokens": "show tokens: who has a run's token can end that run",
}
"""How each argument is parsed; of a flag its help."""


class _Help(argparse.HelpFormatter):
    def __init__(self, prog: str, **options: Any) -> None:
        super().__init__(prog, **options)
        self._action_max_length = 4 + max(map(len, COMMANDS))  # argparse forgets how far it indents them

    def _fill_text(self, text: str, width: int, indent: str) -> str:
        return "\n\n".join(textwrap.fill(part, width, initial_indent=indent) for part in text.strip().split("\n\n"))


class _Parser(argparse.ArgumentParser):
    def error(self, message: str) -> NoReturn:
        self.print_usage(sys.stderr)
        raise ConfigurationError(message)  # which `main` tells, without passwords


def _parse(argv: Sequence[str]) -> argparse.Namespace:
    top = _Parser(
        "leaselib",
        description="Shows what becomes of scheduled jobs, and steers them.",
        epilog="`leaselib COMMAND --help` says more about each. None of them creates a store. Passwords are never "
        "printed.\n\nexit codes: 0 fine, 1 found trouble, 2 wrong use, 130 ended by Ctrl-C.",
        formatter_class=_Help,
    )
    top.add_argument("--version", action="version", version=f"leaselib {leaselib.__version__}")
    commands = top.add_subparsers(title="commands", metavar="COMMAND", required=True)
    known_url = os.environ.get(VARIABLE)
    for name, (command, arguments) in COMMANDS.items():
        summary, _, details = str(inspect.getdoc(command)).partition("\n\n")
        parser = commands.add_parser(
            name, help=summary, description=summary, epilog=details, formatter_class=_Help, allow_abbrev=False
        )
        parser.set_defaults(run=getattr(command, "run", command), json=False, tokens=False)
        for argument in arguments.split():
            how = ARGUMENTS[argument.strip("[]")]
            how = {"action": "store_true", "help": how} if isinstance(how, str) else how
            if argument[0] == "[" or (argument == "url" and known_url):
                how = {**how, "nargs": "?", "default": known_url if argument == "url" else None}
            parser.add_argument(*argument.strip("[]").split("/"), **how)
    if not argv:
        top.print_help(sys.stderr)
        sys.exit(2)
    if argv[0] in COMMANDS:  # asked itself, so that options may also stand between URL and JOB
        args = commands.choices[argv[0]].parse_intermixed_args(argv[1:])
        names = [name.strip("[]") for name in COMMANDS[argv[0]][1].split() if name[0] != "-"]
        texts = [getattr(args, name) for name in names]
        if known_url and texts and texts[-1] is None and "://" not in texts[0]:  # the URL was left out
            vars(args).update(zip(names, [known_url, *texts], strict=False))
        return args
    return top.parse_args(argv)  # prints the help or the version, or refuses


def _masked(message: str, argv: Sequence[str]) -> str:
    """The message without the passwords of what was typed, wherever in the command line that was."""
    for text in sorted((text for text in argv if "://" in text), key=len, reverse=True):
        message = message.replace(text, mask_url(text)).replace(repr(text)[1:-1], mask_url(text))
    return message


def main(argv: Sequence[str] | None = None) -> int:
    """Runs the command line, by default this process's. Returns the exit code; raises SystemExit after a help."""
    for name in ("stdout", "stderr"):
        stream = getattr(sys, name)
        if stream is None:  # closed by whoever started this process
            setattr(sys, name, io.StringIO())
        elif isinstance(stream, io.TextIOWrapper):
            stream.reconfigure(errors="backslashreplace")
    argv = list(sys.argv[1:] if argv is None else argv)
    try:
        args = _parse(argv)
        code: int = args.run(args)
        sys.stdout.flush()
        return code
    except (ConfigurationError, StoreError) as error:
        message, trouble = _masked(str(error), argv), isinstance(error, StoreError)
        if trouble and args.json:
            say_json({"error": message})
        complain(message)
        return 1 if trouble else 2
    except KeyboardInterrupt:
        return 0 if args.run is _status.watch else 130  # the one is how one ends it, the other how shells know Ctrl-C
    except OSError as error:  # what stores meet are StoreErrors: this is the output, or no more processes
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())  # what is buffered must not raise at the end
        if isinstance(error, BrokenPipeError):
            return 0
        complain(str(error))
        return 1
