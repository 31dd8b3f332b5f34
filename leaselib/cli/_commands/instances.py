"""List running and recently stopped instances.

An instance is a started scheduler. Each one reports to the store every 30 seconds; SEEN is the age of its last report.
Running instances are listed first. An instance that crashed is shown as `up` until 90 seconds after its last report.

Exit codes: 0 on success; 1 if the store is unavailable or the job is unknown.
"""

from __future__ import annotations

import argparse
from datetime import datetime

from leaselib._model.views import Instance
from leaselib._monitoring.overview import job_names
from leaselib._util.formatting import format_duration, format_time
from leaselib.cli import _arguments, _json
from leaselib.cli._output import ExitCode, print_json, print_lines, print_text
from leaselib.cli._store import filter_jobs, open_existing_store
from leaselib.cli._table import Row, format_table

COLUMNS = ("INSTANCE", "STATE", "VERSION", "WORKERS", "JOBS", "STARTED", "SEEN")


def add_arguments(parser: argparse.ArgumentParser) -> None:
    _arguments.add_store(parser)
    _arguments.add_job_filter(parser)
    _arguments.add_limit(parser)
    _arguments.add_json(parser)


def run(args: argparse.Namespace) -> ExitCode:
    with open_existing_store(args) as store:
        instances = store.instances(timeout=args.timeout)
        now = store.now(timeout=args.timeout)
        if args.job is not None:
            jobs = filter_jobs(job_names(store, instances, timeout=args.timeout), args.job)
            instances = [instance for instance in instances if any(job in instance.jobs for job in jobs)]
    instances.sort(key=lambda instance: not instance.alive)
    shown = instances[: args.limit]
    if args.json:
        print_json({"now": now, "instances": [_json.encode_instance(instance) for instance in shown]})
    elif not shown:
        print_text("No instances found.")
    else:
        print_lines(format_table(COLUMNS, [_row(instance, now) for instance in shown]))
        if len(shown) < len(instances):
            print_text(f"{len(instances) - len(shown)} more not shown. Increase --limit to see all.")
    return ExitCode.SUCCESS


def _row(instance: Instance, now: datetime) -> Row:
    cells = {
        "INSTANCE": instance.name,
        "STATE": "up" if instance.alive else "down",
        "VERSION": instance.version,
        "WORKERS": str(instance.workers),
        "JOBS": str(len(instance.jobs)),
        "STARTED": format_time(instance.since, now),
        "SEEN": f"{format_duration((now - instance.seen).total_seconds())} ago",
    }
    return Row(cells)
