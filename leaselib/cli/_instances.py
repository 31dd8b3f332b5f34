"""The instances that run jobs, and those that did lately.

First those that live. SEEN: how long ago an instance said so last; each does every half a minute. With JOB only those
that have it.

Exit code: 0 if they could be read, 1 if the store can't be reached or knows no such job.
"""

from __future__ import annotations

import argparse

from leaselib._monitoring.overview import job_names
from leaselib._util.formatting import SECOND, format_duration, format_time
from leaselib.cli._store import chosen, instance_json, opened
from leaselib.cli._text import say_json, table


def run(args: argparse.Namespace) -> int:
    with opened(args) as store:
        instances, now = store.instances(timeout=args.timeout), store.now(timeout=args.timeout)
        if args.jobs is not None:
            jobs = chosen(args.jobs, job_names(store, instances, timeout=args.timeout))
            instances = [instance for instance in instances if not instance.jobs.keys().isdisjoint(jobs)]
    instances.sort(key=lambda instance: not instance.alive)
    shown = instances[: args.limit]
    if args.json:
        say_json({"now": now, "instances": [instance_json(instance) for instance in shown]})
        return 0
    if not shown:
        print("no instance has said that it runs")
        return 0
    rows = [
        {
            "INSTANCE": instance.name,
            "STATE": "up" if instance.alive else "gone",
            "VERSION": instance.version,
            "WORKERS": str(instance.workers),
            "JOBS": str(len(instance.jobs)),
            "SINCE": format_time(instance.since, now),
            "SEEN": format_duration((now - instance.seen) / SECOND),
        }
        for instance in shown
    ]
    print(*table("INSTANCE STATE VERSION WORKERS JOBS SINCE SEEN", rows), sep="\n")
    if len(shown) < len(instances):
        print(f"{len(instances) - len(shown)} more; --limit shows them")
    return 0
