"""An instance as `instance_program` is one, but that it also runs jobs by hand when it is told to, and has a job at
local times.
"""

from __future__ import annotations

import time
from typing import Any
from zoneinfo import ZoneInfo

import leaselib
from tests.system import instance_program

ZONE = "Chaos"  # which the nemesis writes
add_interval = instance_program.add


def tell_local_time(ctx: leaselib.RunContext, job: dict[str, Any]) -> None:
    """Notes which local time a new run stands for, by this instance's time zone data."""
    began, local = time.monotonic(), ctx.slot.astimezone(ZoneInfo(ZONE)).replace(tzinfo=None)
    ctx.check()
    if ctx.attempt == 1:
        instance_program.note("local", **instance_program.who(ctx), local=local, at=began)


def add(scheduler: leaselib.Scheduler, job: dict[str, Any]) -> None:
    """A job may have `cron` instead of an interval."""
    if "cron" in job:
        scheduler.add(instance_program.handler_of(job), leaselib.Cron(job["cron"], ZONE), name=job["name"])
    else:
        add_interval(scheduler, job)


if __name__ == "__main__":
    instance_program.add = add
    instance_program.DO["tell_local_time"] = tell_local_time
    instance_program.COMMANDS["run-now"] = lambda scheduler, command: scheduler.run_now(command["name"])
    instance_program.main()
