"""The part of a job's history that a review has read."""

from collections.abc import Iterable, Sequence

from leaselib._leases.records import RunRecord

RunsResponse = RunRecord | Sequence[RunRecord] | None
"""The response to one of the requests from `reviewing.reads`."""


class KnownRuns:
    """The runs in some responses. If a run was read twice, the later response counts.

    Attributes:
        by_slot: Each run under its own slot.
        successes: The successful runs, oldest first.
        last_success: The newest of those, if any.
    """

    def __init__(self, responses: Iterable[RunsResponse]) -> None:
        self.by_slot: dict[int, RunRecord] = {}
        for response in responses:
            if isinstance(response, RunRecord):
                self.by_slot[response.slot_ms] = response
            elif response is not None:
                for run in response:
                    self.by_slot[run.slot_ms] = run
        self.successes = [run for _, run in sorted(self.by_slot.items()) if run.status == "success"]
        self.last_success = self.successes[-1] if self.successes else None
