"""The entry table lists its entries by kind, and evicts the oldest ones."""

from datetime import timedelta

from leaselib._leases.requests import (
    ListEntries,
    PutEntry,
)
from leaselib._util.clock import to_ms
from tests.contract.operator_requests import REASON, send
from tests.contract.store_driver import StoreDriver


def test_entries_are_listed_by_kind_in_write_order(driver: StoreDriver) -> None:
    assert send(driver, ListEntries("acts")) == []
    assert send(driver, PutEntry("acts", "b", REASON)) is False
    driver.clock.advance(1)
    since_ms = to_ms(driver.store.now())
    assert send(driver, PutEntry("acts", "a ü", "second")) is False
    assert send(driver, PutEntry("other", "b", "x")) is False
    entries = send(driver, ListEntries("acts"))
    assert [(name, text) for name, _, text in entries] == [("b", REASON), ("a ü", "second")]
    assert send(driver, ListEntries("acts", since_ms)) == entries[1:]
    assert send(driver, ListEntries("acts", entries[1][1] + 1)) == []
    driver.clock.advance(1)
    assert send(driver, PutEntry("acts", "b", None)) is True
    assert send(driver, PutEntry("acts", "unknown", None)) is False
    assert [(name, text) for name, _, text in send(driver, ListEntries("acts", since_ms))] == [
        ("a ü", "second"),
        ("b", REASON),
    ]
    assert send(driver, PutEntry("acts", "b", "")) is True
    assert [name for name, *_ in send(driver, ListEntries("acts"))] == ["a ü"]


def test_eviction_keeps_the_newest_and_all_recent_entries(driver: StoreDriver) -> None:
    for number in range(8):
        send(driver, PutEntry("acts", f"{number}", f"{number}", 3))
    assert len(send(driver, ListEntries("acts"))) == 8
    driver.clock.advance(timedelta(minutes=3).total_seconds())
    send(driver, PutEntry("acts", "8", "8", 3))
    assert [name for name, *_ in send(driver, ListEntries("acts"))] == ["6", "7", "8"]
