"""The execution of requests on a table."""

from leaselib import MemoryStore
from leaselib._leases.requests import Finish, UpdateJobMetadata
from leaselib._util.clock import to_ms
from tests.support.stores.sql_stores import claim_request, metadata_of


def test_successful_rerun_ends_the_failed_state_if_the_later_failure_is_no_longer_stored():
    store = MemoryStore()
    slot_ms = to_ms(store.now())
    store.send_request(UpdateJobMetadata.of("job", {"since": 1, "failed": True, "failures": [2000]}))
    store.send_request(claim_request("job", slot_ms, "token", run_input='{"rerun_of":1000}'))
    assert store.send_request(Finish("job", slot_ms, "token", "success"))
    assert "failed" not in metadata_of(store)
