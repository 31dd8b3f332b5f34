"""Creating jobs takes few requests, and leaves nothing behind in the process."""

import gc
import tracemalloc
from unittest import mock

import pytest

from leaselib import At, Scheduler
from leaselib._operations import creation_clock
from tests.support.stores.store_registry import store_cases

SHARED_STORES = [case for case in store_cases(variants=False) if case.values[0] not in ("memory", "custom")]
pytestmark = [pytest.mark.slow, pytest.mark.parametrize("store_name", SHARED_STORES)]


def test_new_one_offs_are_written_without_a_read(store, monkeypatch):
    monkeypatch.setattr(creation_clock, "MAX_AGE_MS", 600_000)  # A busy machine must not make the reading too old.
    scheduler = Scheduler(store)
    with mock.patch.object(store, "send_batch", wraps=store.send_batch) as send:
        assert store.put_jobs((f"mail:{user}", "mail", At("2100-01-01T00:00Z")) for user in range(2_000)) == 2_000
        assert len([call for call in send.call_args_list if call.args[0]]) == 6
        send.reset_mock()
        scheduler.enqueue("mail")
        assert len([call for call in send.call_args_list if call.args[0]]) == 1


def test_process_keeps_nothing_for_each_enqueued_job(store):
    scheduler = Scheduler(store)

    def bytes_after(calls):
        for _ in range(calls):
            scheduler.enqueue("mail")
        gc.collect()
        return tracemalloc.get_traced_memory()[0]

    tracemalloc.start()
    try:
        before = bytes_after(250)  # Python's sqlite3 module keeps up to 200 references to closed cursors.
        assert bytes_after(400) - before < 400 * 100
    finally:
        tracemalloc.stop()
