"""Interrupt an action between two writes, as a web server does when it kills a slow request."""

from contextlib import contextmanager
from types import SimpleNamespace
from unittest import mock

from leaselib._leases.requests import PutEntry, UpdateJobMetadata


class CutOff(BaseException):
    """Ends the action without running its `except Exception` clauses."""


@contextmanager
def cut_off(store, *, after_writes):
    """End the block at the first batch of writes beyond the given number. `was_cut_off` says whether one came."""
    send_batch = store.send_batch
    outcome = SimpleNamespace(was_cut_off=False, writes=0)

    def count_writes(requests, timeout):
        outcome.writes += any(isinstance(one, PutEntry | UpdateJobMetadata) for one in requests)
        if outcome.writes > after_writes:
            raise CutOff
        return send_batch(requests, timeout)

    with mock.patch.object(store, "send_batch", count_writes):
        try:
            yield outcome
        except CutOff:
            outcome.was_cut_off = True
