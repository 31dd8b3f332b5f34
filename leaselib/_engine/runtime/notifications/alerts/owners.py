"""Decide which program sends an alert when several programs share a store. `policy` is the main caller.

Suppose that a shop and a blog share a store. The blog's instance may find that a job of the shop is overdue, or find an
alert that the shop has not sent yet. The shop should send both alerts, because its alert functions may notify other
people. The blog sends them only if the shop does not.
"""

import json
from collections.abc import Callable, Collection, Iterable, Iterator
from functools import cached_property

from leaselib._engine.runtime.notifications.alerts.ledger import QUIET_PERIOD_MS, Alert
from leaselib._leases.formats.entries import short_digest
from leaselib._leases.formats.presence import Instance
from leaselib._leases.time_limits import REQUEST_TIMEOUT_S
from leaselib._monitoring.definitions import DefinedJob, define, read_fleet
from leaselib._util.clock import to_ms
from leaselib.errors import StoreError
from leaselib.stores import Store


class Program:
    """This instance's program, identified by the names of its jobs in code and handlers, which `read_names` returns.

    If the store is unavailable, the methods find no other program, so this instance sends the alert itself.
    """

    def __init__(self, store: Store, read_names: Callable[[], Collection[str]]) -> None:
        self._store = store
        self._read_names = read_names

    @cached_property
    def digest(self) -> str:
        """The program's ID in rate limit keys. It is cached, so that adding a job does not reset the limits."""
        return short_digest(json.dumps(sorted(self._read_names())))

    def has_job_of(self, alert: Alert) -> bool:
        """Return whether the alert's topic is the name of one of this program's jobs in code or handlers."""
        return alert.topic in self._read_names()

    def jobs_run_by_others(self, alerts: Iterable[Alert]) -> set[str]:
        """Return the alerts' jobs that belong only to other programs. Omit a job if no running instance has it."""
        return {job for job, instance in self._other_owners(alerts) if instance.alive}

    def leaves_to_another(self, alert: Alert, now_ms: int) -> bool:
        """Return whether another program should send an unsent alert, because it has one of the alert's jobs.

        A program that is not running might just be restarting. So it stays responsible until `QUIET_PERIOD_MS` after
        its instances were last seen.
        """
        if not self._read_names():
            # A program without jobs or handlers exists to monitor the others, so it does not wait for a restart.
            return bool(self.jobs_run_by_others([alert]))
        return any(now_ms - to_ms(instance.seen) < QUIET_PERIOD_MS for _, instance in self._other_owners([alert]))

    def _other_owners(self, alerts: Iterable[Alert]) -> Iterator[tuple[str, Instance]]:
        """Yield (job, instance) for the alerts' jobs that this program lacks. The instance may have stopped."""
        own_names = self._read_names()
        foreign_jobs: set[str] = set()
        for alert in alerts:
            if alert.topic not in own_names:
                foreign_jobs.update(job for job in alert.jobs if job not in own_names)
        if not foreign_jobs:
            return
        try:
            fleet = read_fleet(self._store._bind(REQUEST_TIMEOUT_S))
            states = self._store.job_states(sorted(foreign_jobs), 1, REQUEST_TIMEOUT_S)
        except StoreError:
            return
        for state in states.values():
            job = define(state, fleet)
            if not isinstance(job, DefinedJob) or job.dropped:
                continue
            if job.handler not in own_names:  # A stored job belongs to the programs that have its handler.
                yield from ((job.state.job, instance) for instance in job.instances)
