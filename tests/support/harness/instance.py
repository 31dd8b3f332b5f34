"""A coordinator, driven by scheduled actions in place of the runtime's threads."""

from dataclasses import dataclass

from leaselib._config.handlers import Handler
from leaselib._config.options import job_options
from leaselib._config.stored import StoredHandler
from leaselib._core import Coordinator, InstanceState, ScheduledJob, Timing, WorkerCapacity
from tests.support.harness.inputs import START_MS
from tests.support.harness.network import REQUEST_KINDS, SentBatch, SentRequest


@dataclass(frozen=True)
class EmittedEvent:
    """An event as the core emits it."""

    name: str
    job: str | None = None
    slot_ms: int | None = None
    attempt: int | None = None
    token: str | None = None
    reason: str | None = None
    error: str | None = None
    duration_ms: int | None = None
    handed_over: bool = False
    count: int | None = None
    trace: str | None = None
    handler: str | None = None


class Instance:
    """A simulated scheduler process. It implements `Effects` for its coordinator.

    Attributes:
        emitted: Pairs of true time and event.
        manual_outcomes: The results of manual claims.
        signals: By token, when and why each handler was told to stop.
        errors: Set this to a list to collect reported exceptions. By default they fail the test.
    """

    def __init__(self, world, name, workers, share, shard=""):
        self.world = world
        self.name = name
        self.random = world.seeded(name, share)
        state = workers
        if isinstance(workers, int):
            state = InstanceState(name, WorkerCapacity(workers), Timing().without_control())
        self.coordinator = Coordinator(state, self, self.random, shard)
        self.boot_offset_ms = 1_000_000 - START_MS
        self.wall_offset_ms = 0
        self.started = False
        self.dead = False
        self.frozen_until_ms = 0
        self.emitted = []
        self.manual_outcomes = []
        self.signals = {}
        self.errors = None
        self.overdue_scans = 0
        self.warnings = []
        self._works = {}  # By token.
        self._ends = {}  # By token, the action that will end the handler.
        self._wakeups = {}  # By channel, the true time of its next turn.

    # Actions

    def start(self):
        self.started = True
        self._plan()

    def stop(self):
        """Begin a shutdown without waiting for handlers."""
        self.decide(self.coordinator.stop)

    def abandon(self):
        """Let the stop timeout pass."""
        self.decide(lambda _: self.coordinator.abandon())

    def kill(self):
        self.dead = True

    def freeze(self, duration_ms):
        """Suspend the process. Its clocks keep running."""
        self.frozen_until_ms = max(self.frozen_until_ms, self.world.now_ms + duration_ms)

    def add(self, job):
        self.decide(lambda _: self.coordinator.add_job(ScheduledJob(*job)))

    def add_handler(self, name="send", **options):
        """Register a handler for stored jobs."""
        defaults = {"jitter": 0}
        handler = StoredHandler(name, Handler(print), defaults, options, job_options({**defaults, **options}))
        self.decide(lambda _: self.coordinator.instance.add_handler(handler))

    def remove(self, name="job"):
        self.decide(lambda now_ms: self.coordinator.remove_job(name, now_ms))

    def run_now(self, name="job"):
        self.decide(lambda now_ms: self.coordinator.run_now(name, now_ms))

    def decide(self, decision):
        """Call `decision(now_ms)`, then reschedule the channels of all shards of this process."""
        decision(self.boot_ms)
        for shard in self.coordinator.instance.shards:
            shard.effects._plan()

    # Observations

    @property
    def boot_ms(self):
        return self.world.now_ms + self.boot_offset_ms

    def true_ms(self, boot_ms):
        """Convert a time on this machine's boot clock to true time."""
        return boot_ms - self.boot_offset_ms

    def events(self, *names):
        """Return the events with the given names, or all events."""
        return [event for _, event in self.emitted if not names or event.name in names]

    def summary(self, *names):
        """Return the name and reason of each of those events."""
        return [(event.name, event.reason) for event in self.events(*names)]

    def attempt(self):
        """Return the instance's only attempt."""
        (attempt,) = self.coordinator.attempts.values()
        return attempt

    @property
    def free_workers(self):
        return self.coordinator.instance.capacity.free

    @property
    def watched(self):
        """The slots that this instance has seen running elsewhere or plans to take over."""
        live = self.coordinator._takeovers.live_runs.values()
        planned = [job.takeovers for job in self.coordinator.jobs.values()]
        return sorted(set().union(*live, *planned))

    # Effects

    def start_attempt(self, attempt):
        self._later(0, lambda: self._start(attempt))

    def abort_attempt(self, attempt):
        token = attempt.record.token
        self.signals.setdefault(token, (self.world.now_ms, attempt.abort_reason))
        if token in self._ends and self._works[token].abort_delay_ms is not None:
            self._end_handler_in(attempt, self._works[token].abort_delay_ms, "Aborted")

    def manual_claim_resolved(self, claim):
        self.manual_outcomes.append(claim.outcome)
        if claim.outcome == "busy" and not claim.has_fixed_slot:
            self.coordinator.report_busy(claim)  # The runtime does so if no other instance starts the run.

    def start_overdue_scan(self):
        self.overdue_scans += 1

    def route_stored_job(self, name):
        self._later(0, lambda: self.decide(lambda _: self.coordinator.refresh_job(name)))

    def warn(self, message):
        self.warnings.append(message)

    def report_error(self, message, error):
        if self.errors is None:
            raise error
        self.errors.append((message, error))

    def emit(self, name, record=None, **details):
        if record is not None:
            details.update(job=record.job, slot_ms=record.slot_ms, attempt=record.attempt, token=record.token)
        self.emitted.append((self.world.now_ms, EmittedEvent(name, **details)))

    # Channels

    def _later(self, delay_ms, action):
        self.world.at(self.world.now_ms + delay_ms, self, action)

    def _plan(self):
        """Schedule the next turn of each channel."""
        coordinator = self.coordinator
        if not self.started:
            return
        if not coordinator.main.in_flight and not coordinator.is_drained():
            due_ms = coordinator.main_due_ms(self.boot_ms)
            self._wake_in(coordinator.main, self.true_ms(due_ms) - self.world.now_ms)
        if (due_ms := coordinator.heartbeat_due_ms()) is not None:
            self._wake_in(coordinator.heartbeat, self.true_ms(due_ms) - self.world.now_ms)

    def _wake_in(self, channel, delay_ms):
        """Schedule a turn of the channel, unless an earlier one is scheduled."""
        at_ms = self.world.now_ms + max(0, delay_ms)
        if channel in self._wakeups and self._wakeups[channel] <= at_ms:
            return
        self._wakeups[channel] = at_ms

        def wake():
            if self._wakeups.get(channel) == at_ms:
                del self._wakeups[channel]
                self._turn(channel)

        self.world.at(at_ms, self, wake)

    def _turn(self, channel, batch=None, responses=()):
        """Process the responses to the previous batch, if any, and send the next batch."""
        next_batch = None

        def step(now_ms):
            nonlocal next_batch
            if batch is not None:
                self.coordinator.handle_responses(batch, responses, now_ms)
            next_batch = self.coordinator.build_batch(channel, now_ms, self.world.now_ms + self.wall_offset_ms)

        self.decide(step)
        if next_batch is None:
            return
        requests = [self._describe(request) for request in next_batch.requests]
        self.world.requests += requests
        self.world.batch_count += 1
        sent = SentBatch(channel=channel.name, requests=requests, timeout_ms=next_batch.timeout_ms)
        self._send(sent, lambda received: self._turn(channel, next_batch, received))

    def _describe(self, body):
        kind = REQUEST_KINDS[type(body)]
        return SentRequest(
            instance=self.name,
            kind="probe" if kind == "ping" and body.write else kind,
            job=getattr(body, "job", ""),
            token=getattr(body, "token", None),
            sent_ms=self.world.now_ms,
            body=body,
        )

    def _send(self, batch, on_responses):
        world = self.world
        delivery = world.delivery(batch)

        def arrive():
            responses = [delivery.execute(world.store, request) for request in batch.requests]
            self._later(delivery.back_ms, lambda: on_responses(responses))

        world.at(world.now_ms + delivery.out_ms, None, arrive)

    # Handlers

    def _start(self, attempt):
        may_run = False

        def begin(now_ms):
            nonlocal may_run
            may_run = self.coordinator.begin_attempt(attempt, now_ms)

        self.decide(begin)
        if not may_run:
            self.decide(lambda now_ms: self.coordinator.end_attempt(attempt, now_ms))
            return
        work = self.world.work(self, attempt)
        self._works[attempt.record.token] = work
        self._end_handler_in(attempt, work.duration_ms, work.error)

    def _end_handler_in(self, attempt, delay_ms, error):
        """Schedule the end of a handler, replacing any end scheduled before."""
        token = attempt.record.token

        def end():
            if self._ends.get(token) is end:
                del self._ends[token]
                self.handler_ended(attempt, error)

        self._ends[token] = end
        self._later(delay_ms, end)

    def handler_ended(self, attempt, error):
        self.decide(lambda now_ms: self.coordinator.end_attempt(attempt, now_ms, error, error))
