"""Write into the journal what an operator sees of the missing work: the lists of `overview`, and the warnings."""

import logging
import re
from datetime import datetime
from itertools import product

from tests.search.workdays.world import START_MS, to_ms
from tests.support.clocks.virtual_stores import REAL_TIMEOUT_S
from tests.support.clocks.virtual_threads import KERNEL

TIME = r"(\d{4}-\d\d-\d\dT[\d:.]+)Z"
SLOTS = re.compile(f"{TIME}(?: to {TIME})?")
DROPPING = re.compile("dropped|dismissed|deleted", re.IGNORECASE)


def take_census(world, *, with_batches=False):
    """Log a `census` entry for each job, and return the entries by job. The batches are large, and rarely needed."""
    import leaselib

    jobs = [job for job in world.records if with_batches or job not in world.batch_jobs]
    world.shared.set_server_clock()
    with KERNEL.without_delays():
        views = leaselib.overview(world.shared.store, jobs, timeout=REAL_TIMEOUT_S)
        states = world.shared.store.job_states(jobs, 0, timeout=REAL_TIMEOUT_S)
    return {
        view.name: world.log(
            "census",
            job=view.name,
            due_ms=world.records[view.name]["due_ms"],
            is_hidden=bool(world.records[view.name]["is_hidden"]),
            lost=[[to_ms(slots.first), to_ms(slots.last)] for slots in view.lost],
            failed_ms=[to_ms(slot) for slot in view.failed_slots],
            running_ms=[to_ms(run.rerun_of or run.slot) for run in view.unfinished],
            queued_ms=_queued_ms(states[view.name].metadata),
        )
        for view in views
        if hasattr(view, "failed_slots")  # Release 0.4 has no list of failures.
    }


def _queued_ms(metadata):
    """Return the slots whose reruns are waiting. `overview` shows only their number."""
    requests = (value for key, value in metadata.items() if key.startswith("request:"))
    return [slot_ms - START_MS for _, run_ms, slot_ms in requests if run_ms is None and slot_ms is not None]


class DropWarnings(logging.Handler):
    """Log a `dropped` entry for each slot or range that a warning names as having left a job's list."""

    def __init__(self, world):
        super().__init__(logging.WARNING)
        self._world = world

    def emit(self, record):
        text = record.getMessage()
        jobs = [job for job in self._world.records if repr(job) in text] if DROPPING.search(text) else []
        for job, (first, last) in product(jobs, SLOTS.findall(text)):
            self._world.log("dropped", job=job, first_ms=_parse_ms(first), last_ms=_parse_ms(last or first))


def _parse_ms(time):
    return to_ms(datetime.fromisoformat(f"{time}+00:00"))
