"""Failed runs, and the review that decides which of them need a rerun."""

from leaselib._jobs.missing import reviewing
from leaselib._leases.run_input import RunInput
from tests.support.records.job_states import ONE_OFF, M, job, registered, run

ONCE = ONE_OFF.describe()
COVERING = registered(covers_missed=True)
BETWEEN = 5 * M + 7


def failed(slot_ms, **fields):
    return run(slot_ms, "failed", **fields)


def review(*runs, kind=job, **metadata):
    """Review a job whose record lists the failures among these runs."""
    failures = [each.slot_ms for each in runs if each.status == "failed"]
    defaults = {"since": 0, "failures": failures, "failed": runs[-1].status != "success" or None}
    return reviewing.review(kind(*runs, **defaults | metadata), [list(runs)])


EXTRA = failed(BETWEEN, reason="manual")
TAKEN_OVER = failed(BETWEEN, reason="takeover")._replace(run_input=RunInput(is_extra=True).encode())
