"""Give stored jobs and jobs in code a history, with the claims that an instance would send."""

from leaselib._jobs.definitions.registry import STORED_DEFINITION_KEY
from leaselib._jobs.definitions.slots import schedule_of
from leaselib._leases.formats.checkpoints import encode_payload, encode_result
from leaselib._leases.records import ClaimRequest
from leaselib._leases.requests import Finish, Release
from leaselib._leases.run_input import RunInput
from leaselib._util.clock import to_ms
from leaselib._util.validation import MAX_DURATION_MS


def state_of(store, job):
    return store.job_states([job], 1)[job]


def claim(store, job, slot_ms=None, **fields):
    """Claim a slot, by default the due one, and return the response."""
    state = state_of(store, job)
    slot_ms = state.facts.due_ms if slot_ms is None else slot_ms
    schedule = schedule_of(state)
    request = ClaimRequest(
        job=job,
        slot_ms=slot_ms,
        token=f"token-{slot_ms}",
        runner="api-1",
        lease_ms=600_000,
        max_attempts=3,
        overlap="skip",
        max_late_ms=MAX_DURATION_MS,  # A fixed slot ages on the real clock.
        keep_ms=60_000,
        history_size=100,
        reason="scheduled",
        takeover_of=None,
        sets_due=True,
        next_slot_ms=schedule and schedule.next_ms(slot_ms),
        version=state.facts.version,
        run_input=RunInput(definition=state.metadata.get(STORED_DEFINITION_KEY)).encode(),
    )
    return store.send_request(request._replace(**fields))


def run(store, job, status="success", *, slot_ms=None, error=None, checkpoint=None, result=None, **fields):
    """Start a run, and bring it to `success`, `failed`, `released` or `running`. Return its slot."""
    response = claim(store, job, slot_ms, **fields)
    assert response.outcome == "won"
    key = job, response.record.slot_ms, response.token
    if status == "released":
        assert store.send_request(Release(*key, checkpoint))
    elif status != "running":
        assert store.send_request(
            Finish(*key, status, error, encode_payload(progress=None, result=encode_result(result)))
        )
    return response.record.slot_ms


def run_queued(store, job, status="success"):
    """Run the job's first queued rerun."""
    now_ms = to_ms(store.now())
    requests = state_of(store, job).facts.run_requests
    request_id = min((key for key in requests if requests[key].is_pending(now_ms)), key=requests.get)
    run_input = RunInput(rerun_of_ms=requests[request_id].rerun_of_ms).encode()
    run(store, job, status, slot_ms=now_ms, reason="manual", sets_due=False, request_id=request_id, run_input=run_input)


def queued_slots(store, job):
    """Return the original slots of the job's queued reruns, in the order in which they start."""
    requests = state_of(store, job).facts.run_requests.values()
    return [request.rerun_of_ms for request in sorted(one for one in requests if one.is_queued and one.slot_ms is None)]
