"""Extend `instance_program` with manual runs, a cron job and a handler for stored jobs."""

import time
from typing import Any
from zoneinfo import ZoneInfo

import leaselib
from tests.support import instance_program

ZONE = "Chaos"  # The fault injector writes this zone's data.
add_interval = instance_program.add


def record_local_time(ctx: leaselib.RunContext, job: dict[str, Any]) -> None:
    """Log the local time of a new run according to this instance's time zone data."""
    began = time.monotonic()
    local = ctx.slot.astimezone(ZoneInfo(ZONE)).replace(tzinfo=None)
    ctx.check()
    if ctx.attempt == 1:
        instance_program.record("local", **instance_program.attempt_fields(ctx), local=local, at=began)


def add(scheduler: leaselib.Scheduler, job: dict[str, Any]) -> None:
    """Register a job that has either a `cron` expression or an interval, or a `handler` for stored jobs."""
    if "handler" in job:
        work = instance_program.make_handler(job)

        @scheduler.handler(job["name"])
        def stored(ctx: leaselib.RunContext, edition: int) -> None:
            instance_program.record("arguments", **instance_program.attempt_fields(ctx), edition=edition)
            work(ctx)

    elif "cron" in job:
        scheduler.add(instance_program.make_handler(job), leaselib.Cron(job["cron"], ZONE), name=job["name"])
    else:
        add_interval(scheduler, job)


if __name__ == "__main__":
    instance_program.add = add
    instance_program.HANDLERS["record_local_time"] = record_local_time
    instance_program.COMMANDS["run-now"] = lambda scheduler, command: scheduler.run_now(command["name"])
    instance_program.main()
