"""Demonstrate failover with three local instances.

The demo kills one instance in the middle of a job and shuts down a second one, then checks that the job moved to the
next instance in time. It takes about 15 seconds, at most 30, and leaves no processes or files behind.

With --json, the commentary goes to standard error and the measurements go to standard output.

Exit codes: 0 if all checks passed; 1 otherwise.
"""

import argparse
import sys
from contextlib import redirect_stdout

from leaselib._monitoring.reports.display import pluralize
from leaselib.cli import _arguments
from leaselib.cli._demo.application import HEARTBEAT_S, LEASE_S, STEPS
from leaselib.cli._demo.checks import HANDOVER, TAKEOVER, Check, evaluate
from leaselib.cli._demo.scenario import Scenario
from leaselib.cli._output import Color, ExitCode, print_json, print_text

SETUP_TEXT = (
    "Three instances of one application share a SQLite file. The job `tick` runs every second, and `report` runs once, "
    f"in {STEPS} steps. Only one instance starts each run. It holds a {LEASE_S:g} s lease, which a heartbeat renews "
    f"every {HEARTBEAT_S:g} s. The other instances stand by as backups."
)
PLAN_TEXT = (
    "First, the instance running `report` is killed. A backup must take over within "
    f"lease + 2 heartbeats = {TAKEOVER.bound_s:.1f} s. Then that instance shuts down cleanly and hands the run over. "
    f"The last instance must resume it within 2 heartbeats = {HANDOVER.bound_s:.1f} s."
)


def add_arguments(parser: argparse.ArgumentParser) -> None:
    _arguments.add_plain(parser)
    _arguments.add_json(parser)


def run(args: argparse.Namespace) -> ExitCode:
    with redirect_stdout(sys.stderr if args.json else sys.stdout):
        for paragraph in (SETUP_TEXT, PLAN_TEXT):
            print_text(paragraph, indent=0)
            print()
        scenario = Scenario()
        checks = evaluate(scenario.run(plain=args.plain))
        seconds = round(scenario.elapsed_s, 1)
        print()
        for check in checks:
            _print_check(check)
        failures = [f"{check.name}: {check.text}" for check in checks if not check.ok]
        verdict = f"{pluralize(len(failures), 'check')} failed" if failures else "All checks passed"
        print_text(f"{verdict} in {seconds} s.")
    if args.json:
        summary = {  # "demo" says whether all checks have passed, and "missing" lists the failed checks.
            "demo": not failures,
            "seconds": seconds,
            "lease": LEASE_S,
            "heartbeat": HEARTBEAT_S,
            "missing": failures,
            "checks": [check.to_json() for check in checks],
        }
        print_json(summary)
    return ExitCode.FAILURE if failures else ExitCode.SUCCESS


def _print_check(check: Check) -> None:
    verdict = "ok" if check.ok else "FAILED"
    prefix = f"{verdict:6}  {check.name:9}  "
    limit = "" if check.bound_s is None else f" (limit: {check.bound_s:.2f} s)"
    print_text(prefix + check.text + limit, Color.GREEN if check.ok else Color.RED, indent=len(prefix))
