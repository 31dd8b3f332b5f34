"""Which of its program's queues an instance runs.

The core never gets the jobs and handlers of the other queues. The presence report still names them, because monitoring
could not otherwise know of a queue that no instance runs.
"""

from collections.abc import Collection

from leaselib._jobs.definitions.registry import DEFAULT_QUEUE
from leaselib._leases.formats.presence import QueueReport

MAX_REPORTED_JOBS = 200
"""How many of a queue's jobs in code the presence report names."""


class Queues:
    """The queues that an instance runs, which are all if none is `chosen`.

    Attributes:
        of_handler: The queue of each of the program's handlers.
        of_job: The queue of each of its jobs in code.
    """

    def __init__(self, chosen: Collection[str] = ()) -> None:
        self._chosen = frozenset(chosen)
        self.of_handler: dict[str, str] = {}
        self.of_job: dict[str, str] = {}

    def runs(self, queue: str) -> bool:
        """Return whether the instance runs a queue."""
        return not self._chosen or queue in self._chosen

    def report(self) -> dict[str, QueueReport]:
        """Return `InstanceInfo.queues`."""
        names = {*self._chosen, *self.of_handler.values(), *self.of_job.values()}
        if names <= {DEFAULT_QUEUE}:
            return {}
        reports = {}
        for queue in sorted(names):
            handlers = sorted(name for name, its_queue in self.of_handler.items() if its_queue == queue)
            jobs = sorted(name for name, its_queue in self.of_job.items() if its_queue == queue)
            reports[queue] = QueueReport(self.runs(queue), tuple(handlers), tuple(jobs[:MAX_REPORTED_JOBS]))
        return reports
