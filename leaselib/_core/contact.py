"""Contact: what an instance knows of its store, or of one place of a store whose places can be away by themselves:
whether it can be reached, what time it is there, and since when it has its data.

The instance talks to it over two lanes. `runs` carries claims, the ends of runs and questions; `beats` carries
heartbeats, which so never wait behind those. Whatever is to be said is an `Ask`; a lane carries all that wait at once.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Protocol

from leaselib._model.enums import EventReason
from leaselib._model.records import Pong, Record, epoch_ms
from leaselib._model.requests import Ping, Request, Response
from leaselib._util.clock import to_ms
from leaselib._util.randomness import RandomSource
from leaselib.errors import StoreError

if TYPE_CHECKING:
    from leaselib._core.attempts import Attempt
    from leaselib._core.jobs import Want
    from leaselib._core.slots import Core

LONG_MS = 10**12
LEAST_QUIET_MS = 500
"""An idle instance asks for the time again when it heard nothing for half of its shortest lease, but not sooner. So it
notices each outage in which the lease of a living runner may have ended."""
WALL_STEP_MS = 200
"""The machine's time of day moved by more than this against the boot clock: the store is asked for the time again."""
FIRST_PAUSE_MS, LONGEST_PAUSE_MS, PERMANENT_PAUSE_MS = 100, 2_000, 30_000
STEP_MS = 100
"""The store's clock is off by more than this, beyond what the round trips explain: one of the clocks was set."""
AGING = 2_000
"""Two clocks drift apart by at most one part in so many."""
AGAIN_MS = 1_000
RELAPSE_MS = 2_000
"""An outage that begins so soon after a longer one counts as its part: runners may not have renewed meanwhile."""


class Port(Protocol):
    """What decisions lead to. Nothing here waits, and nothing comes back into the core."""

    def begin(self, attempt: Attempt) -> None:
        """Has a worker run the attempt's handler."""

    def abort(self, attempt: Attempt) -> None:
        """Sets its signal: `attempt.abort_reason` says why."""

    def tell(self, name: str, record: Record | None = None, *, reason: EventReason | None = None, **about: Any) -> None:
        """Tells listeners and the log of an event, of the attempt in `record` if it is about one."""

    def outcome(self, want: Want, answer: str | StoreError) -> None:
        """What became of a claim by hand."""


class Ask:
    """Something to be asked of the store."""

    about_board = False  # which a cluster has on a node of its own, whatever the place that is asked about jobs

    def call(self, core: Core, now: int) -> Request | None:
        """What to send now, or None if there is no need any more."""
        raise NotImplementedError

    def patience_ms(self) -> int:
        """How long a trip that carries this may take."""
        return 5_000

    def answered(self, core: Core, answer: Response, sent: int, now: int) -> None:
        """The store's answer to what was sent at `sent`."""

    def failed(self, core: Core, error: StoreError, now: int) -> None:
        """Its fate is unknown. It goes again with the next trip that leaves; if one job's records alone are at fault, a
        little later.
        """
        if error.job is None:
            core.contact.runs.waiting.append(self)
        else:
            core.later(self, now + AGAIN_MS)


class Probe(Ask):
    """Asks for the store's clock and epoch. After an outage it writes: a full disk can be read all the time."""

    def __init__(self, write: bool) -> None:
        self.write = write

    def call(self, core: Core, now: int) -> Request | None:  # noqa: ARG002
        well = (name for name, job in core.jobs.items() if not job.trouble)
        # While a place is away all of its jobs may be in trouble: any of them tells when it is back.
        return Ping(self.write, next(well, next(iter(core.jobs), "") if self.write and core.place else ""))

    def answered(self, core: Core, answer: Pong, sent: int, now: int) -> None:
        core.heard(to_ms(answer.now), answer.epoch, None, sent, now)
        for job in core.jobs.values() if self.write else ():
            job.untroubled("place")

    def failed(self, core: Core, error: StoreError, now: int) -> None:  # noqa: ARG002
        """In an outage the lane sends another by itself; if it is one of a place, a job tells of it. Else one job's
        records are at fault, and another is asked.
        """
        job = core.jobs.get(error.job or "")
        if error.job is not None and not error.transient:
            core.contact.resync = True
            if job is not None:
                job.in_trouble("claims", error)
        elif job is not None and not any(other.trouble for other in core.jobs.values()):
            job.in_trouble("place", error)


@dataclass(slots=True, eq=False)
class Lane:
    """One connection's side of the core."""

    name: str
    waiting: list[Ask] = field(default_factory=list)  # what goes with the next trip
    travelling: bool = False  # a trip is under way
    timeout_ms: int = 10_000  # how long the trip that was planned last may take
    retry_ms: int = 0  # above 0 while the store can't be reached over it: when that is tried next
    pause_ms: int = 0  # above 0 until all works again: whether claims do shows with the first of them
    heard_ms: int = -LONG_MS
    line: Any = None  # the port's: its connection


class StoreClock:
    """The store's clock, estimated from its answers. Each is off by half its round trip at most, and by more the older
    it gets; the best one counts, unless a later one contradicts it.
    """

    def __init__(self) -> None:
        self.offset_ms: int | None = None
        self.heard_ms = 0
        self._best_ms = self._error_ms = 0

    def add(self, sent: int, now: int, store_ms: int) -> int:
        """Takes an answer's time. Returns by how many ms the clock was found to have stepped; 0 if it didn't."""
        offset_ms, error_ms = store_ms - (sent + now) // 2, (now - sent) // 2 + 1
        known_ms = self._error_ms + (now - self._best_ms) // AGING
        step_ms = 0 if self.offset_ms is None else offset_ms - self.offset_ms
        if abs(step_ms) <= error_ms + known_ms + STEP_MS:
            step_ms = 0
        if self.offset_ms is None or step_ms or error_ms <= known_ms:
            self.offset_ms, self._error_ms, self._best_ms = offset_ms, error_ms, now
        self.heard_ms = now
        return step_ms

    def store_ms(self, now: int) -> int | None:
        """What it shows now, or None if it was never heard."""
        return None if self.offset_ms is None else now + self.offset_ms


class Contact:
    """See the module's text.

    Attributes:
        back_ms: when the store was last back after an outage.
        resync: the next trip asks for the store's time.
        since_ms: since when there is trouble, or None.
        told: whether that was told of the store; else it is a place's, and jobs there tell of it, each for itself.
        quiet_ms: the store is asked for the time when nothing was heard for so long.
    """

    def __init__(self, port: Port, chance: RandomSource) -> None:
        self._port, self._chance = port, chance
        self.runs, self.beats = Lane("runs"), Lane("beats")
        self.clock = StoreClock()
        self.back_ms = -LONG_MS
        self.since_ms: int | None = None
        self.told = False
        self.error: str | None = None
        self._silence_ms = 0  # for how long it was away when it was last back
        self._silent_ms = -LONG_MS  # since when nothing was heard, when the latest outage began
        self._epochs: dict[str | None, str] = {}  # of the store, or (in a cluster) of each job
        self._born_ms: dict[str | None, int] = {}  # since when they have their data, if others were lost
        self._wall_ms: int | None = None
        self.resync = True
        self.quiet_ms = 600_000

    # ---- whether it can be reached -----------------------------------------------------------------------------------

    def lost(self, lane: Lane, error: StoreError, now: int, longest_ms: int = LONGEST_PAUSE_MS) -> None:
        """A trip failed as a whole. What was in it goes again after a pause that grows up to `longest_ms`."""
        if self.since_ms is None:
            self.since_ms = now
        if not self.told and error.job is None:
            self.told = True
            self._port.tell("store_error", reason="unreachable" if error.transient else "permanent", error=str(error))
        if lane is self.runs and not lane.retry_ms and not now - self.back_ms < RELAPSE_MS < self._silence_ms:
            self._silent_ms = lane.heard_ms
        self.error = str(error)
        lane.pause_ms = min(longest_ms, lane.pause_ms * 2 or FIRST_PAUSE_MS)
        pause_ms = lane.pause_ms if error.transient else PERMANENT_PAUSE_MS
        lane.retry_ms = now + max(1, round(pause_ms * self._chance.uniform(0.5, 1.0)))

    def reached(self, lane: Lane, now: int) -> None:
        """A trip was answered."""
        if lane.retry_ms:
            lane.retry_ms = 0
            if lane is self.runs:
                self.back_ms, self._silence_ms = now, now - self._silent_ms
                self.beats.retry_ms = min(self.beats.retry_ms, now)  # runners renew first
        lane.heard_ms = now

    def well(self, lane: Lane) -> None:
        """All that a lane is there for works again."""
        lane.pause_ms = lane.retry_ms = 0
        if self.since_ms is not None and not (self.runs.pause_ms or self.beats.pause_ms):
            self.since_ms = self.error = None
            if self.told:
                self.told = False
                self._port.tell("store_ok")

    def in_doubt(self, lease_ms: int, heartbeat_ms: int, now: int) -> bool:
        """Whether the store is only just back after a silence in which such leases may have ended that are in use."""
        return now - self.back_ms < 2 * heartbeat_ms and self._silence_ms + heartbeat_ms >= lease_ms

    # ---- what time it is there, and since when it has its data -------------------------------------------------------

    def look_at_clocks(self, now: int, wall: int) -> None:
        """Asks for the store's time after a step of this machine's clock, or a long silence."""
        step_ms, self._wall_ms = (0 if self._wall_ms is None else wall - now - self._wall_ms), wall - now
        self.resync |= abs(step_ms) > WALL_STEP_MS or now >= self.clock.heard_ms + self.quiet_ms
        if self.resync and not self.runs.pause_ms:
            self.resync = False
            self.runs.waiting.append(Probe(write=False))

    def reset(self, epoch: str, job: str | None, store_ms: int) -> bool:
        """An answer told an epoch, of the store or (in a cluster) of that job. Returns whether data were lost."""
        if job in self._born_ms:  # an epoch that lies ahead began before the store's clock was set back
            self._born_ms[job] = min(self._born_ms[job], store_ms)
        if epoch and epoch != self._epochs.setdefault(job, epoch):
            self._epochs[job], self._born_ms[job] = epoch, min(epoch_ms(epoch), store_ms)
            what = "the store was" if job is None else "the records of this job were"
            error = f"{what} emptied, replaced or restored; slots older than that are not run"
            self._port.tell("store_error", job=job, reason="reset", error=error)
            return True
        return False

    def may_have_run(self, job: str, slot_ms: int) -> bool:
        """Whether that slot is older than the data, so that it may have run unbeknown to the store."""
        born = self._born_ms
        return bool(born) and slot_ms < max(born.get(None, -LONG_MS), born.get(job, -LONG_MS))
