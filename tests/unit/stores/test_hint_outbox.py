"""Sending hints neither waits for a connection nor closes a healthy one."""

from unittest import mock

import pytest

from leaselib.stores import _hints
from leaselib.stores._hints import HintConnection, HintOutbox, Reply


def test_hints_are_dropped_on_a_connection_that_cannot_send_them():
    outbox = HintOutbox()
    outbox.waiting.append("hint")
    assert outbox.send(mock.Mock(spec=["execute", "close"]))
    assert not outbox.waiting


@pytest.mark.parametrize("is_overdue", [False, True])
def test_unanswered_hint_stops_later_ones_only_if_its_reply_is_overdue(monkeypatch, is_overdue):
    monkeypatch.setattr(_hints, "MIN_REPLY_MS", -1_000 if is_overdue else 3_600_000)
    monkeypatch.setattr(_hints, "FIRST_PAUSE_MS", 3_600_000)
    outbox, connection = HintOutbox(), mock.create_autospec(HintConnection, instance=True)
    connection.read_hint_reply.return_value = Reply.PENDING
    for hint in ("first", "second"):
        outbox.waiting.append(hint)
        outbox.send(connection)
    assert (connection.send_hints.call_count, connection.close.called) == (1 if is_overdue else 2, is_overdue)
