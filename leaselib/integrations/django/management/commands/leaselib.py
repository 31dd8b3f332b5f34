"""The `manage.py leaselib` command."""

from __future__ import annotations

import argparse
import sys
from typing import Any

from django.conf import settings
from django.core.management import BaseCommand

from leaselib.integrations import _command
from leaselib.integrations.django import scheduler


class Command(BaseCommand):
    """Run a worker, or forward the arguments to the leaselib CLI."""

    help = _command.HELP
    requires_system_checks = ()

    def add_arguments(self, parser: argparse.ArgumentParser) -> None:
        parser.add_argument("arguments", nargs=argparse.REMAINDER, metavar="...")

    def handle(self, *_args: Any, arguments: list[str], **_options: Any) -> None:
        sys.exit(_command.run(scheduler, settings.LEASELIB["URL"], arguments))
