"""Execute a plan and record its history.

Each source of randomness has its own generator, so removing a fault does not change unrelated random choices.
"""

import bisect
import hashlib
import itertools
import json
from collections import Counter
from random import Random

from tests.search.seeded_core.injector import FaultInjector
from tests.search.seeded_core.member import Member
from tests.search.seeded_core.monitor import THAW_MS
from tests.search.seeded_core.plan import DISTURBANCES, MAX_REQUEST_MS, SLOWDOWNS
from tests.search.seeded_core.store import RecordingStore
from tests.support.harness import START_MS, StoreClock, Work, World
from tests.support.history import Entry, History, JobProfile
from tests.support.history.job_model import has_lapsed


class Cluster(World):
    """A seeded cluster.

    Args:
        plan: The plan to execute.
        store_factory: Called like `RecordingStore` at the start and after each reset.

    Attributes:
        members: All instances, including dead ones.
        entries: The store's decisions.
        entry_times: The true time of each decision.
        settled_index: The number of decisions at `plan.settled_ms`.
        violations: The violations found while the cluster ran.
        counts: How often situations occurred that the history does not show.
        settled_by_operator: The (job, slot) pairs that an operator's action listed as lost, or passed over because
            they came due during a run.
        stale_tokens: Tokens whose heartbeat or release an old primary accepted. No replica confirms these requests, so
            the handler may overlap its successor and lose its checkpoint. S1, S17 and S21 do not apply to it.
    """

    def __init__(self, plan, store_factory=RecordingStore):
        super().__init__(plan.seed)
        self.plan = plan
        self.members = []
        self.entries = []
        self.entry_times = []
        self.settled_index = 0
        self.facts = []
        self.unstable_periods = []
        self.violations = []
        self.counts = Counter()
        self.requested_runs = Counter()
        self.stop_releases = []
        self.settled_by_operator = set()
        self.stale_tokens = set()
        self.injector = FaultInjector(self)
        self._store_factory = store_factory
        self._store_numbers = itertools.count(1)
        self._thaw_random = Random(f"{plan.seed}-thaw")
        self.store = self._new_store()
        self.work = self._choose_work

    def execute_plan(self):
        self.injector.schedule()
        for job in self.plan.jobs:
            if job.is_stored:
                self.store.put_job(job.name, job.name, job.spec(upgraded=False).schedule)
        for number, host in enumerate(self.plan.hosts):
            stagger_ms = 37 * (number % 40)
            self.at(START_MS + stagger_ms, None, lambda host=host: self.start_member(host))
        self.advance(self.plan.settled_ms)
        self.settled_index = len(self.entries)
        self.advance(self.plan.end_ms - self.plan.settled_ms)
        return self

    def shut_down(self):
        """Stop all instances and let their handlers and requests end."""
        for member in self.live_members():
            member.stop()
        self.advance(max(job.max_duration_ms for job in self.plan.jobs) + 15_000)

    def start_member(self, host, generation=0, *, upgraded=False):
        member = Member(self, host, generation, upgraded=upgraded)
        if upgraded:
            self.counts["upgrade"] += 1
        self.members.append(member)
        self.instances[host.name] = member
        for job in self.plan.jobs:
            member.register(job)
        member.start()

    def live_members(self):
        return [member for member in self.members if not member.dead]

    def events(self):
        """Yield (member, time, event) for every event."""
        for member in self.members:
            for at_ms, event in member.emitted:
                yield member, at_ms, event

    def runs_at(self, job, at_ms):
        """Return the latest record of each of a job's runs that had been written by a true time, by slot."""
        entries = self.entries[: bisect.bisect_right(self.entry_times, at_ms)]
        return {record.slot_ms: record for entry in entries if entry.job == job for record in entry.puts}

    def periods_without_lease(self, job, since_ms, until_ms):
        """Yield the parts of a period of true time in which no run of a job had a live lease."""
        lease_ends_ms = {}
        for at_ms, entry in zip(self.entry_times, self.entries, strict=True):
            if entry.job != job or not entry.puts or at_ms > until_ms:
                continue
            if (free_ms := max([since_ms, *lease_ends_ms.values()])) < at_ms:
                yield free_ms, at_ms
            for run in entry.puts:
                left_ms = run.lease_end_ms - entry.now_ms if run.status == "running" else 0
                lease_ends_ms[run.slot_ms] = at_ms + left_ms
        if (free_ms := max([since_ms, *lease_ends_ms.values()])) < until_ms:
            yield free_ms, until_ms

    def faults_between(self, since_ms, until_ms, kinds=DISTURBANCES):
        """Return the planned faults of these kinds that overlap a period of true time."""
        return [
            fault
            for fault in self.plan.faults
            if fault.kind in kinds and START_MS + fault.at_ms <= until_ms and START_MS + fault.end_ms >= since_ms
        ]

    def was_slow(self, since_ms, until_ms):
        """Return whether a process was frozen or a delayed request could be in flight during a period."""
        return bool(self.faults_between(since_ms - MAX_REQUEST_MS, until_ms, SLOWDOWNS))

    def stable_until(self, at_ms):
        """Return whether the store kept its data and the true time until `at_ms`."""
        return all(at_ms < since_ms for since_ms, _ in self.unstable_periods)

    @property
    def data_intact(self):
        return all(entry.op != "loss" for entry in self.entries)

    def digest(self):
        """Return a hash of all decisions and events."""
        events = [(member.name, at_ms, event) for member, at_ms, event in self.events()]
        return hashlib.sha256(repr((self.entries, events)).encode()).hexdigest()

    def history(self):
        facts = list(self.facts)
        for member in self.members:
            facts += member.event_facts()
            if not member.dead:
                facts.append({"t": self.now_ms, "fact": "main-end", "pid": member.name})
        return History(
            decisions=self.entries,
            facts=facts,
            records=[record.to_run() for record in self.store.all_records()],
            jobs=self.job_profiles(),
            unstable_periods=self.unstable_periods,
            data_intact=self.data_intact,
        )

    def job_profiles(self):
        versions = {member.upgraded for member in self.members}
        return {
            job.name: JobProfile.of(job.spec(upgraded=upgraded).options for upgraded in versions)
            for job in self.plan.jobs
        }

    def record_fact(self, kind, member, record=None, **fields):
        if record is not None:
            fields |= {"job": record.job, "slot": record.slot_ms, "attempt": record.attempt, "token": record.token}
        self.facts.append({"t": self.now_ms, "fact": kind, "pid": member.name, **fields})

    def thawed_ms(self, owner):
        """Shuffle the events that became due while a process was frozen."""
        return owner.frozen_until_ms + self._thaw_random.randrange(THAW_MS)

    def mark_unstable(self):
        """Record that leases granted before now are unreliable until the longest of them has expired."""
        self.unstable_periods.append((self.now_ms, self.now_ms + self.plan.max_lease_ms))

    def reset_store(self):
        self.mark_unstable()
        self._on_decision(Entry("loss", "", self.store_ms))
        self.store = self._new_store()

    def _new_store(self):
        epoch = f"{self.store_ms}-{next(self._store_numbers):032x}"
        return self._store_factory(StoreClock(self), epoch, self._on_decision)

    def _owner(self, token):
        _seed, name, _serial = token.split("-")
        return next(member for member in self.members if member.name == name)

    def _on_decision(self, entry):
        self.entries.append(entry)
        self.entry_times.append(self.now_ms)
        if entry.op == "release" and entry.puts and self._owner(entry.token).stopped_ms is not None:
            self.stop_releases.append((entry.job, entry.slot_ms))
        won = entry.response.record if entry.op == "claim" and entry.response.outcome == "won" else None
        if won is not None and won.started_ms == entry.now_ms and not has_lapsed(won):
            self.record_fact("decided", self._owner(entry.token), entry.response.record, overlap=entry.request.overlap)
            self._record_passing_checks(entry.response.record)

    def _record_passing_checks(self, started):
        """Record an effect for each other handler of the job whose `ctx.check()` would pass at this moment."""
        for member in self.live_members():
            for token, attempt in member.coordinator.attempts.items():
                if attempt.record.job != started.job or token == started.token or token in self.stale_tokens:
                    continue
                if member.is_working_on(attempt) and not attempt.is_expired(member.boot_ms):
                    self.record_fact("effect", member, attempt.record, at=self.now_ms)

    def _choose_work(self, member, attempt):
        job = self.plan.job(attempt.record.job)
        rng = Random(f"{self.seed}-work-{attempt.record.token}")
        duration_ms = rng.randint(job.min_duration_ms, job.max_duration_ms)
        if rng.random() < job.checkpoint_rate:
            value = json.dumps([member.name, attempt.record.attempt])
            flush = rng.random() < 0.5
            at_ms = self.now_ms + rng.randrange(duration_ms)
            self.at(at_ms, member, lambda: member.checkpoint(attempt, value, flush=flush))
        if rng.random() < job.transaction_rate:
            ending = rng.choice(("commit", "commit", "rollback", "error"))
            at_ms = self.now_ms + max(0, duration_ms - rng.choice((1, 20, 2_000)))
            self.at(at_ms, member, lambda: member.finish_in_transaction(attempt, ending))
        return Work(
            duration_ms=duration_ms,
            error="handler failed" if rng.random() < job.failure_rate else None,
            abort_delay_ms=rng.randrange(100) if rng.random() < job.abortable_rate else None,
        )
