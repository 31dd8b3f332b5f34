"""How often the instances read a store's usage, and warn of it."""

from datetime import timedelta

import pytest

from leaselib import MemoryStore
from leaselib._engine.runtime.housekeeping.capacity import CapacityCheck
from leaselib._leases.formats.entries import EntryKind
from leaselib._leases.requests import PutEntry
from leaselib.stores._finding import Usage, warning
from tests.support.records.job_records import Records


class SmallStore(MemoryStore):
    _can_fill_up = True

    def __init__(self):
        self.time = Records()
        self.percent = self.reads = 0
        super().__init__(clock=self.time)

    def _read_usage(self, timeout):
        self.reads += 1
        return Usage(self.percent / 100, warning("memory", "nearly full") if self.percent > 90 else None)

    def warns_at(self, percent, *, minutes_later=10, sends_alerts=True):
        """Check as a new instance would, which knows only what is in the store."""
        self.percent = percent
        self.time.now += timedelta(minutes=minutes_later)
        check, warnings = CapacityCheck(self, sends_alerts=sends_alerts), []
        if check.begin_if_due():
            check.run(warnings.append)
        return bool(warnings)


@pytest.mark.parametrize(
    ("readings", "reported"),
    [
        pytest.param([10, 80, 90], [], id="has room"),
        pytest.param([91] * 144, [91], id="level for a day"),
        pytest.param([91] * 200, [91, 91], id="level for longer"),
        pytest.param([91, 89, 92, 88, 91], [91], id="hovers"),
        pytest.param([89, 91, 93, 95, 97, 99], [91, 97], id="grows"),
        pytest.param([97, 20, 89, 91], [97, 91], id="freed and refilled"),
        pytest.param([97, 88, 91, 94], [97, 94], id="partly freed"),
    ],
)
def test_warning_is_repeated_only_after_growth_or_a_day(readings, reported):
    assert list(filter(SmallStore().warns_at, readings)) == reported


def test_all_instances_together_read_every_ten_minutes():
    store = SmallStore()
    for _ in range(60):
        store.warns_at(50, minutes_later=1)
    assert store.reads == 6


def test_program_that_only_logs_does_not_use_up_the_alert():
    store = SmallStore()
    assert store.warns_at(91, sends_alerts=False)
    assert store.warns_at(91, minutes_later=1)


def test_malformed_entry_or_a_clock_that_was_set_back_hides_no_warning():
    store = SmallStore()
    store.send_request(PutEntry(EntryKind.OVERDUE_SCAN, "capacity-alert", "[]"))
    assert store.warns_at(91)
    assert store.warns_at(91, minutes_later=-10_000)


def test_store_without_a_known_capacity_is_not_checked():
    assert not CapacityCheck(MemoryStore(), sends_alerts=True).begin_if_due()
