"""Many large jobs are written in requests of a limited size. `django_enqueue_commits.py` has those of a commit."""

from unittest import mock

import pytest

from leaselib import At, ConfigurationError, MemoryStore
from leaselib._util.batching import batched_by_bytes
from tests.support.operators.transfer import export, load

LATER = At("2100-01-01T00:00Z")
COUNT = 52
MAX_REQUEST_BYTES = 600_000
"""This includes the escaping that `repr` adds, as a request to Redis does."""
TEXTS = {"plain": "x" * 16_000, "quotes": '"' * 8_000, "emoji": "\N{ENVELOPE WITH DOWNWARDS ARROW ABOVE}" * 4_000}


def invoices(text):
    for number in range(COUNT):
        yield {"name": f"invoice:{number}", "handler": "mail", "schedule": LATER, "kwargs": {"text": text}}


def put_invoices(store, text):
    return store.put_jobs(invoices(text))


def import_invoices(store, text):
    source = MemoryStore()
    source.put_jobs(invoices(text))
    return load(store, export(source)).imported


@pytest.mark.slow
@pytest.mark.parametrize("write", [put_invoices, import_invoices])
@pytest.mark.parametrize("kind", ["plain", "quotes", "emoji"])
def test_large_jobs_are_split_into_small_requests(store, write, kind):
    with mock.patch.object(store, "send_batch", wraps=store.send_batch) as send:
        assert write(store, TEXTS[kind]) == COUNT
    assert max(len(repr(call.args[0])) for call in send.call_args_list) < MAX_REQUEST_BYTES
    assert [job.kwargs["text"] == TEXTS[kind] for job in store.find_jobs()] == [True] * COUNT


def test_small_jobs_share_requests_again_after_large_ones():
    def count_requests(jobs):
        store = MemoryStore()
        with mock.patch.object(store, "send_batch", wraps=store.send_batch) as send:
            assert store.put_jobs(jobs) == len(jobs)
        return send.call_count

    large = list(invoices(TEXTS["plain"]))[:20]  # These need two batches.
    small = [(f"reminder:{number}", "mail", LATER) for number in range(20)]
    assert count_requests(small) < count_requests(large) == count_requests(large + small)


def test_each_batch_counts_its_bytes_from_zero():
    batches = batched_by_bytes(["aaa", "bb", "c", "d", "ee"], size=10, max_bytes=4, bytes_of=len)
    assert list(batches) == [["aaa"], ["bb", "c", "d"], ["ee"]]


def test_error_counts_the_large_jobs_that_have_been_put():
    store = MemoryStore()
    with pytest.raises(ConfigurationError) as raised:
        store.put_jobs([*invoices(TEXTS["plain"]), ("invalid", "mail", None)])
    assert f"index {COUNT} is invalid. The first {len(store.jobs())} jobs have been put" in str(raised.value)
