"""The programs and operators that define stored jobs and manage jobs, and what they were told."""

from dataclasses import dataclass
from functools import partial

from leaselib import At, ConfigurationError, Every, StoreError
from leaselib._util.clock import from_ms
from tests.simulation.managed.generator import MAX_LATE_S
from tests.simulation.managed.threads import Task, sleep
from tests.simulation.plan import CLIENT, Fault, Host

WAIT_S = 10
"""How long a client waits for a requested run."""
RETENTION_S = 20
MAX_TRIES = 3


@dataclass
class Call:
    """One call of a `Store` method. `ended_ms` is None while it is in progress.

    Attributes:
        edition: For `put_job`, the unique argument of the definition.
        rerun_of: For `rerun`, the slot that the handler must see.
    """

    action: Fault
    began_ms: int
    edition: int | None = None
    rerun_of: object = None
    ended_ms: int | None = None
    result: object = None
    error: Exception | None = None
    requests: tuple = ()

    @property
    def succeeded(self):
        return self.ended_ms is not None and self.error is None


class Clients:
    """A host that makes each planned call in a thread of its own. Network faults can target it."""

    host = Host(CLIENT)
    dead = False
    frozen_until_ms = 0
    rank = 0

    def __init__(self, cluster):
        self.world = cluster
        self.calls = []
        self._last_definitions = {}

    def begin(self, action):
        call = Call(action, self.world.now_ms)
        self.calls.append(call)

        def run(store):
            try:
                call.result = self._perform(call, store)
                self.world.counts[f"client {action.kind}"] += 1
            except (StoreError, ConfigurationError) as error:
                call.error = error
            call.ended_ms = self.world.now_ms
            call.requests = tuple(task.requests)

        task = Task(self, f"call-{action.kind}-{action.job}-{action.at_ms}", run)
        self.world.tasks.append(task)

    def _perform(self, call, store):
        action = call.action
        match action.kind:
            case "delete-job":
                return _retry(partial(store.delete_job, action.job))
            case "pause" | "pause-all":
                job = action.job if action.kind == "pause" else None
                return self._temporarily(partial(store.pause, job), partial(store.resume, job), action.duration_ms)
            case "timed-pause":
                return store.pause(action.job, until=from_ms(self.world.store_ms + action.duration_ms))
            case "reschedule":
                return store.reschedule(action.job, Every(action.amount_ms / 1_000))
            case "cancel":
                return store.cancel(action.job)
            case "request-run":
                return store.run_now(action.job, wait=WAIT_S)
            case "rerun":
                return self._rerun(call, store)
        return self._put(call, store)

    def _temporarily(self, do, undo, duration_ms):
        try:
            return do()
        finally:
            sleep(duration_ms / 1_000)
            _retry(undo)

    def _rerun(self, call, store):
        ended = [run for run in store.runs(call.action.job) if run.status != "running"]
        if not ended:
            raise StoreError("There is no run to repeat.")
        call.rerun_of = ended[0].rerun_of or ended[0].slot
        return store.rerun(call.action.job, ended[0].slot, wait=WAIT_S)

    def _put(self, call, store):
        action = call.action
        schedule = At(from_ms(self.world.store_ms + action.amount_ms))
        options = {"max_late": MAX_LATE_S} if action.kind in ("put-expiring", "put-recurring") else {}
        if action.kind == "put-recurring":
            schedule = Every(action.amount_ms / 1_000)
        elif action.kind == "edit-arguments" and self._can_edit(action.job):
            schedule, options = self._last_definitions[action.job]
        self._last_definitions[action.job] = schedule, options
        call.edition = len(self.calls) * 1_000_000 + action.at_ms
        handler = action.job.partition(":")[0]
        kwargs = {"edition": call.edition}
        return _retry(
            lambda: store.put_job(action.job, handler, schedule, kwargs=kwargs, retention=RETENTION_S, **options)
        )

    def _can_edit(self, job):
        """Return False for a one-off that may expire before the edit arrives, which would then create it again."""
        schedule, _ = self._last_definitions.get(job, (None, None))
        return schedule is not None and schedule.next_ms(self.world.store_ms - RETENTION_S * 1_000 // 4) is not None


def _retry(idempotent_call):
    for _ in range(MAX_TRIES - 1):
        try:
            return idempotent_call()
        except StoreError:
            sleep(1)
    return idempotent_call()
