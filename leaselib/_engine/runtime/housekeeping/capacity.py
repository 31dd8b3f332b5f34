"""Warn before a store is full. The last check and warning are stored, so that the instances do not all repeat them."""

import json
from collections.abc import Callable
from typing import Any, NamedTuple

from leaselib._leases.formats.decoding import skip_invalid
from leaselib._leases.formats.entries import Entry, EntryKind
from leaselib._leases.requests import ListEntries, Ping, PutEntry, Request
from leaselib._leases.time_limits import REQUEST_TIMEOUT_S
from leaselib._util.clock import to_ms
from leaselib.stores import Finding, Store

CHECK_INTERVAL_MS = 600_000
REMINDER_INTERVAL_MS = 86_400_000
NOTABLE_GROWTH = 0.05
"""The share of the capacity by which the usage must grow for a warning to be repeated before its reminder is due."""


class LastWarning(NamedTuple):
    """When the last warning was given, and the lowest usage since then, as a share of the capacity."""

    at_ms: int = 0
    lowest_ratio: float = 0

    def needs_another(self, ratio: float, now_ms: int) -> bool:
        """Return whether to warn again. If usage is level, or hovers at the threshold, wait for the reminder."""
        has_grown = ratio - self.lowest_ratio >= NOTABLE_GROWTH
        is_reminder_due = abs(now_ms - self.at_ms) >= REMINDER_INTERVAL_MS
        return has_grown or is_reminder_due

    def encode(self) -> str:
        """Return the entry text."""
        return json.dumps(self._asdict())

    @classmethod
    def decode(cls, entry: Entry) -> LastWarning:
        """Parse an entry, or raise one of `DECODE_ERRORS`."""
        fields = json.loads(entry.text)
        return cls(int(fields["at_ms"]), float(fields["lowest_ratio"]))


class CapacityCheck:
    """One check of the store's usage.

    Call `begin_if_due`, and then `run` if it returned True. Both raise StoreError if the store fails.
    """

    def __init__(self, store: Store, *, sends_alerts: bool) -> None:
        self._store = store
        # Programs that send alerts share a separate entry. Otherwise, a warning that another program has only logged
        # would count as given, and no alert would be sent.
        self._entry_name = "capacity-alert" if sends_alerts else "capacity-log"
        self._last_warning = LastWarning()
        self._now_ms = 0

    def begin_if_due(self) -> bool:
        """Return whether a check is due. If so, rewrite the entry, because its time marks the last check."""
        if not self._store._can_fill_up:
            return False
        reads: list[Request[Any]] = [ListEntries(EntryKind.OVERDUE_SCAN), Ping()]
        all_entries, pong = self._store.send_requests(reads)
        self._now_ms = to_ms(pong.now)
        entries = [entry for entry in all_entries if entry.name == self._entry_name]
        # With `abs`, an entry from the future cannot block the checks after the clock was set back.
        if entries and abs(self._now_ms - entries[0].at_ms) < CHECK_INTERVAL_MS:
            return False
        self._last_warning = next(skip_invalid(LastWarning.decode, entries), LastWarning())
        self._save(self._last_warning)
        return True

    def run(self, warn: Callable[[Finding], None]) -> None:
        """Read the usage, and warn if needed.

        This opens a connection. The caller must close its own first, so as not to exceed a limit on connections.
        """
        usage = self._store._read_usage(REQUEST_TIMEOUT_S)
        if usage is None:
            return
        with self._store.temporary_connections():
            if usage.warning is not None and self._last_warning.needs_another(usage.ratio, self._now_ms):
                warn(usage.warning)  # First, because the store may be too full for the write.
                self._save(LastWarning(self._now_ms, usage.ratio))
            elif usage.ratio < self._last_warning.lowest_ratio:
                self._save(self._last_warning._replace(lowest_ratio=usage.ratio))

    def _save(self, last_warning: LastWarning) -> None:
        self._store.send_request(PutEntry(EntryKind.OVERDUE_SCAN, self._entry_name, last_warning.encode()))
