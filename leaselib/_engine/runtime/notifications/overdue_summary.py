"""Keep a backlog of overdue jobs from flooding the log."""

from collections import Counter, defaultdict

from leaselib._util.suggestions import suggest_command, usable_advice
from leaselib.events import Event

MAX_SEPARATE_WARNINGS = 10
MAX_NAMED_JOBS = 50
MAX_NAMED_CAUSES = 3


class OverdueSummary:
    """Counts `overdue` events by handler, and summarizes those after the first `MAX_SEPARATE_WARNINGS`.

    The jobs in code count as one handler. A handler's count is reset when an overdue scan reports none of its jobs.
    This object normally keeps only the events of one scan, which reads a limited number of jobs.
    """

    def __init__(self) -> None:
        self._totals: Counter[str | None] = Counter()
        self._handlers_in_scan: set[str | None] = set()
        self._summarized: dict[str | None, list[Event]] = defaultdict(list)

    def add(self, event: Event) -> bool:
        """Count an event, and return whether a summary stands in for its warning."""
        self._handlers_in_scan.add(event.handler)
        self._totals[event.handler] += 1
        if self._totals[event.handler] <= MAX_SEPARATE_WARNINGS:
            return False
        self._summarized[event.handler].append(event)
        return True

    def end_scan(self) -> list[str]:
        """Return the summaries of a scan, and forget the handlers of which it has reported no job."""
        summaries = [_summarize(handler, events, self._totals[handler]) for handler, events in self._summarized.items()]
        self._totals = Counter({handler: self._totals[handler] for handler in self._handlers_in_scan})
        self._handlers_in_scan.clear()
        self._summarized.clear()
        return summaries


def _summarize(handler: str | None, events: list[Event], total: int) -> str:
    if handler is None:
        names = ", ".join(repr(event.job) for event in events[:MAX_NAMED_JOBS])
        found = f"Overdue jobs in code: {len(events):,} more, including {names}."
    else:
        found = f"Overdue jobs of handler {handler!r}: {len(events):,} more, {total:,} so far."
    causes = Counter(event.error for event in events if event.error).most_common(MAX_NAMED_CAUSES)
    command = suggest_command("status --overdue", handler=handler)
    advice = usable_advice(f"Each is logged at INFO. {command} lists them.")
    return " ".join([found, *(cause for cause, _ in causes), advice])
