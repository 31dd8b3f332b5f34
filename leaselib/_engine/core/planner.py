"""Decides which slot of a job is claimed next, which slots are given up, and which dead runs are taken over.

`plan` is pure, and serves every kind of job and every situation: a start, a stall, an outage, busy threads and an
edit. While a job keeps up with its schedule, it simply moves from one slot to the next with `on_time`.

A slot is *settled* once it has a run, or a recorded reason for none. A *dead* run is unfinished, and its lease has
expired or was released. A *lapse* lasts from the expiry of a lease until the same attempt renews or releases it.
The rules are:

1. The first unsettled slot runs if it is on time: it is at most `max_late` old, and became due while this instance had
   the job. A slot from just before this instance got the job is also on time if its jitter had not ended by then, and
   there was no downtime. This instance *inherits* such a slot from the older instances. A slot that is ruled out,
   as by a pause or an overlap, does not run. While a pause delays the job's slots, none runs or is given up.
2. Otherwise only the latest slot can run. After downtime it must normally be younger than `catch_up`. If it has only
   been waiting for a thread, it may wait until the next slot is due, but no longer than `max_wait_ms` if that is set.
3. Every unsettled slot before the one that runs gets a reason.
4. If the newest unfinished run is dead, the first case that applies decides:
   - The slot to claim is the last of a stored job: the run is taken over, and the slot waits for it.
   - The job is or was just paused, the run was outdated before that pause, and a slot will follow: the run is left.
   - No newer slot is due, or the latest slot was skipped on purpose: the run is taken over.
   - A slot can start now: that slot replaces the run.
   - The run was already dead when the latest slot became due: the run is outdated, so it is left for a future slot to
     replace. This case does not apply if no slot will follow, or if a manual run is waiting for the dead run to end.
   - Otherwise, the run is taken over.

For example, an hourly job with the default options last ran at 09:00, and its site is down from 09:30. An instance
that starts at 12:02 records 10:00 and 11:00 as missed, and catches up 12:00. One that starts at 12:10 records all three
as missed, and plans 13:00. Had the run of 09:00 died at 09:30, neither instance would take it over.

All times are on the store's clock.
"""

from collections.abc import Collection, Sequence
from typing import NamedTuple

from leaselib._jobs.config.options import JobOptions
from leaselib._jobs.definitions.slots import latest_slot_ms, next_slot_ms
from leaselib._jobs.missing.settling import Skipped, catch_up_cutoff_ms, displaced_periods, give_reasons
from leaselib._jobs.missing.unsettled import overridden_until_ms
from leaselib._leases import rules
from leaselib._leases.enums import Reason, SkipReason
from leaselib._leases.job_facts import JobFacts
from leaselib._leases.metadata import Pause
from leaselib._leases.records import IMPORT_RUNNER, RunRecord
from leaselib.schedules import Schedule

SHORT_RUN_MS = 10_000
"""A run that takes at most this long is short."""
OUTCOME_RECHECK_MS = 500
"""How often a job is planned while its slot waits for the outcome of a run after an outage."""
REPLAN_INTERVAL_MS = 60_000
"""A late slot that is still waiting is planned again this often, because downtime or another instance may intervene."""


class Account(NamedTuple):
    """The state of a job's slots: what the job's record says, and what this instance adds to that.

    Attributes:
        unsettled_ms: The first slot that is not settled. It may be in the future.
        skipped_until_ms: The time up to which slots were skipped on purpose. Such a slot does not prevent a takeover.
        unfinished: The job's unfinished runs, oldest first.
        paused: The periods whose slots are skipped because of a pause.
        delaying_pause: The pause in effect, if it delays the job's slots. See `_jobs.missing.delays`.
        before_start_ms: The last slot before this instance got the job. It can be caught up even if the record does not
            have it as due. So a job for 09:00 that is first deployed at 09:02 runs at once. One that is first
            deployed at 10:00 waits for its next slot, and 09:00 is not listed as lost.
        late_ms: A slot for which the store has refused a claim as too late.
        refused_ms: A slot that the store will never let start.
        not_before_ms: When the store lost the job's data. Earlier slots may have run, so they must not start.
        last_slot_waits: Whether the last slot waits for the job's other runs, as that of a stored job does.
        runs_however_late: Whether the job is a one-off that has no limit on its lateness.
        displaced_slots: The slots that are lost, instead of skipped, if they overlap an unfinished run.
        has_waiting_request: Whether a rerun or an extra run waits. It cannot start until a dead run has ended.
    """

    unsettled_ms: int | None
    skipped_until_ms: int = rules.MIN_TIME_MS
    unfinished: tuple[RunRecord, ...] = ()
    paused: Sequence[range] = ()
    delaying_pause: Pause | None = None
    before_start_ms: int | None = None
    late_ms: int | None = None
    refused_ms: int | None = None
    not_before_ms: int | None = None
    last_slot_waits: bool = False
    runs_however_late: bool = False
    displaced_slots: Collection[int] = ()
    has_waiting_request: bool = False


class Situation(NamedTuple):
    """What this instance knows about the time in which slots became due.

    Attributes:
        watching_since_ms: Since when this instance has had the job or its handler.
        attended_since_ms: Since when the job or its handler has had no downtime: apart from short interruptions, some
            instance has always had it and could reach the store. See `attendance`.
        busy_since_ms: None unless the job is short of threads or has too many hung calls. From this time on, a slot's
            delay is attributed to that, and not to a late start of this instance, a stall or an outage.
        awaits_outcomes: Whether an outage has just ended, so that a run with a live lease may have finished long ago.
    """

    store_ms: int
    watching_since_ms: int
    attended_since_ms: int
    busy_since_ms: int | None = None
    awaits_outcomes: bool = False


class Start(NamedTuple):
    """A slot to claim.

    Attributes:
        following_ms: The slot after it, or None if it is the last.
        expires_ms: The time after which the claim needs a new plan. A claim that is deferred after an outage gets some
            extra time.
        cutoff_ms: The time after which the claim needs a new plan even if it was deferred.
        remaining_jitter: For an inherited slot, the earliest and the latest time at which to claim it.
    """

    slot_ms: int
    reason: Reason
    following_ms: int | None
    expires_ms: int
    cutoff_ms: int = rules.MAX_TIME_MS
    remaining_jitter: tuple[int, int] | None = None


class Plan(NamedTuple):
    """What to do for a job. The skipped slots are recorded before the claim is sent.

    Attributes:
        takeovers: The dead runs to take over.
        replaces_run: Whether `start` takes the place of a dead run, and so is as urgent as a takeover.
        recheck_ms: When to plan again, if older instances may still start a slot, or a slot awaits a run's outcome
            or the end of a pause.
        awaits_resume: Whether it is the end of a pause.
    """

    start: Start | None
    skipped: tuple[Skipped, ...] = ()
    takeovers: tuple[RunRecord, ...] = ()
    replaces_run: bool = False
    recheck_ms: int | None = None
    awaits_resume: bool = False


def plan(schedule: Schedule, options: JobOptions, account: Account, situation: Situation) -> Plan:
    """Plan a job. A schedule is user code, so this can raise any exception."""
    planner = _Planner(schedule, options, account, situation)
    slots = planner.plan_slots()
    if not account.unfinished:
        return slots
    return planner.plan_takeovers(slots)


def on_time(schedule: Schedule, options: JobOptions, slot_ms: int | None) -> Start | None:
    """Return the start of a slot that is not late."""
    if slot_ms is None:
        return None
    return Start(slot_ms, "scheduled", next_slot_ms(schedule, slot_ms), slot_ms + options.max_late_ms)


class _Planner:
    """The inputs of one call to `plan`."""

    def __init__(self, schedule: Schedule, options: JobOptions, account: Account, situation: Situation) -> None:
        self._schedule = schedule
        self._options = options
        self._account = account
        self._situation = situation
        self._store_ms = situation.store_ms
        self._overlapped_times: list[range] = []
        for run in account.unfinished:
            self._overlapped_times += overlapped_times(options, run, self._store_ms)

    def plan_slots(self) -> Plan:
        """Choose the slot to claim, and give up the unsettled slots before it."""
        unsettled_ms = self._account.unsettled_ms
        if (pause := self._account.delaying_pause) is not None:
            return self._await_end_of(pause)
        paused_until_ms = max((times.stop - 1 for times in self._account.paused), default=rules.MIN_TIME_MS)
        if unsettled_ms is None or unsettled_ms > paused_until_ms:
            return self._plan_from(unsettled_ms)
        if self._is_one_off(unsettled_ms):
            return self._plan_from(unsettled_ms)  # A pause delays a one-off, and does not skip it.
        after_pause = self._plan_from(next_slot_ms(self._schedule, paused_until_ms))
        return after_pause._replace(skipped=self._skip(unsettled_ms, paused_until_ms) + after_pause.skipped)

    def _await_end_of(self, pause: Pause) -> Plan:
        """Plan again at the end of a pause, or at the next slot, in case this instance has missed the resume."""
        if self._account.unsettled_ms is None:
            return Plan(None)
        times_ms = (pause.until_ms, next_slot_ms(self._schedule, self._store_ms), rules.MAX_TIME_MS)
        return Plan(None, recheck_ms=min(time_ms for time_ms in times_ms if time_ms is not None), awaits_resume=True)

    def _plan_from(self, unsettled_ms: int | None) -> Plan:
        """Plan the slots from the first unsettled one that no pause has skipped."""
        if unsettled_ms is None or unsettled_ms > self._store_ms:
            # No slot is due, but a new job may still catch up the last one from before its first deploy.
            before_start_ms = self._account.before_start_ms
            if before_start_ms is not None:
                catch_up = self._late_start(before_start_ms, self._situation.watching_since_ms)
                if catch_up is not None:
                    return Plan(catch_up)
            return Plan(on_time(self._schedule, self._options, unsettled_ms))

        has_live_run = any(run.live(self._store_ms) for run in self._account.unfinished)
        if has_live_run and self._situation.awaits_outcomes and self._was_overlapped(unsettled_ms):
            # The run may have finished during the outage, before the slot was due. Wait for its outcome to arrive.
            return Plan(None, recheck_ms=self._store_ms + OUTCOME_RECHECK_MS)
        start = self._timely_start(unsettled_ms)
        if start is not None:
            return Plan(start)
        return self._plan_latest_slot(unsettled_ms)

    def _plan_latest_slot(self, unsettled_ms: int) -> Plan:
        """Plan a job whose first unsettled slot is not on time. Of its due slots, only the latest can still run."""
        latest_ms = max(unsettled_ms, latest_slot_ms(self._schedule, self._store_ms) or unsettled_ms)
        start = self._timely_start(latest_ms) or self._late_start(latest_ms, self._situation.attended_since_ms)
        if start is not None:
            return Plan(start, self._skip(unsettled_ms, latest_ms - 1))

        following_ms = next_slot_ms(self._schedule, max(latest_ms, self._store_ms))
        if unsettled_ms == latest_ms and self._is_on_time_for_older_instance(unsettled_ms):
            # Plan again once the slot is too late for older instances too, or the following slot is due.
            too_late_ms = unsettled_ms + self._options.max_late_ms + 1
            return Plan(None, recheck_ms=min(too_late_ms, following_ms or rules.MAX_TIME_MS))
        return Plan(on_time(self._schedule, self._options, following_ms), self._skip(unsettled_ms, latest_ms))

    def _is_recent(self, slot_ms: int) -> bool:
        return self._store_ms - slot_ms <= self._options.max_late_ms and self._can_start(slot_ms)

    def _timely_start(self, slot_ms: int) -> Start | None:
        """Return the start of a due slot, or None if it is not on time."""
        is_own = slot_ms > self._situation.watching_since_ms
        was_attended = is_own or slot_ms > self._situation.attended_since_ms
        if not was_attended or not self._is_recent(slot_ms):
            return None
        start = on_time(self._schedule, self._options, slot_ms)
        return start if is_own or start is None else self._inherit(start)

    def _inherit(self, start: Start) -> Start | None:
        """Return the start of a slot whose jitter an older instance was still waiting out, or else None.

        That instance may stop at any moment. This one draws its own delay from the remaining jitter, so that the
        jobs stay spread out, and so that a further instance can inherit the slot in turn.
        """
        situation = self._situation
        gap_ms = None if start.following_ms is None else start.following_ms - start.slot_ms
        jitter_end_ms = start.slot_ms + self._options.jitter(gap_ms)
        if situation.watching_since_ms >= jitter_end_ms:
            return None
        # The slot is from before this instance's start. If it would also qualify as a catch-up, label it as one.
        late_start = self._late_start(start.slot_ms, situation.attended_since_ms)
        reason = start.reason if late_start is None else late_start.reason
        return start._replace(reason=reason, remaining_jitter=(situation.watching_since_ms, jitter_end_ms))

    def _is_on_time_for_older_instance(self, slot_ms: int) -> bool:
        """Return whether a slot that this instance does not catch up is still on time for an older instance."""
        return slot_ms <= self._situation.watching_since_ms and self._is_recent(slot_ms)

    def _can_start(self, slot_ms: int) -> bool:
        if slot_ms == self._account.refused_ms or self._predates_data_loss(slot_ms):
            return False
        return not self._was_overlapped(slot_ms)

    def _predates_data_loss(self, slot_ms: int) -> bool:
        return self._account.not_before_ms is not None and slot_ms < self._account.not_before_ms

    def _was_overlapped(self, slot_ms: int) -> bool:
        """Return whether an unfinished run has ruled out a slot. A one-off waits for that run instead."""
        return any(slot_ms in times for times in self._overlapped_times) and not self._is_one_off(slot_ms)

    def _is_one_off(self, slot_ms: int) -> bool:
        """Return whether a slot is the last of a stored job, even of one that has recurred until now.

        In this class, "one-off" means such a slot. A one-off in code does not count.
        """
        return self._account.last_slot_waits and next_slot_ms(self._schedule, slot_ms) is None

    def _is_busy(self, slot_ms: int) -> bool:
        """Return whether a slot's delay is attributed to a lack of threads, or to hung calls."""
        busy_since_ms = self._situation.busy_since_ms
        return busy_since_ms is not None and slot_ms >= busy_since_ms

    def _late_start(self, slot_ms: int, attended_since_ms: int) -> Start | None:
        """Return the start of a slot that is not on time, or None if it is too late."""
        if not self._can_start(slot_ms):
            return None
        options = self._options
        replan_ms = self._store_ms + REPLAN_INTERVAL_MS
        if self._account.runs_however_late:
            return Start(slot_ms, "scheduled", None, replan_ms)

        is_busy = self._is_busy(slot_ms)
        # The last time at which the slot is still younger than `catch_up`.
        end_ms = slot_ms + options.catch_up_ms - 1
        if options.max_wait_ms is None:
            if attended_since_ms <= end_ms:
                # Any downtime ended before `catch_up` ran out. So only the next slot limits this slot's wait.
                end_ms = rules.MAX_TIME_MS
        elif is_busy:
            end_ms = slot_ms + options.max_wait_ms

        following_ms = next_slot_ms(self._schedule, slot_ms)
        if following_ms is None:
            cutoff_ms = rules.MAX_TIME_MS
        elif is_busy:
            cutoff_ms = following_ms - 1  # It keeps its place in the queue until the next slot is due.
        else:
            cutoff_ms = catch_up_cutoff_ms(slot_ms, following_ms)
        if self._store_ms > min(end_ms, cutoff_ms):
            return None
        return Start(slot_ms, "catch-up", following_ms, min(end_ms, replan_ms), cutoff_ms)

    def _skip(self, first_ms: int, last_ms: int) -> tuple[Skipped, ...]:
        """Give a reason to the slot `first_ms` and to those that follow it up to `last_ms`."""
        if last_ms < first_ms:
            return ()
        if self._is_one_off(first_ms):
            # Neither a pause nor an overlap skips a one-off, so it can only have been missed.
            return give_reasons(self._schedule, first_ms, last_ms, [])

        # A slot gets the reason of the first period that contains it, and `missed` if none does.
        account = self._account
        periods: list[tuple[range, SkipReason]] = [(times, "paused") for times in account.paused]
        if account.not_before_ms is not None:
            periods.append((range(first_ms, account.not_before_ms), "missed"))
        if self._overlapped_times:
            # The overlapped times include lapses and displaced slots. Those slots are lost, so their periods must come
            # before "overlap", which only skips a slot. "missed" is one of the reasons for a lost slot.
            periods += [(rules.lapsed_times(run, self._store_ms), "missed") for run in account.unfinished]
            periods += displaced_periods(account.displaced_slots, self._overlapped_times)
        periods += [(times, "overlap") for times in self._overlapped_times]
        for refused_ms in (account.late_ms, account.refused_ms):
            if refused_ms is not None:
                periods.append((range(refused_ms, refused_ms + 1), "late"))
        if self._situation.busy_since_ms is not None:
            periods.append((range(self._situation.busy_since_ms, last_ms + 1), "busy"))
        return give_reasons(self._schedule, first_ms, last_ms, periods)

    def plan_takeovers(self, slots: Plan) -> Plan:
        """Add the dead runs to a plan. Only the newest run can be taken over, unless a one-off is waiting."""
        # Ignore runs whose slots are in the future. They started before the store's clock was set back.
        horizon_ms = rules.horizon_ms(self._store_ms)
        runs = [run for run in self._account.unfinished if run.slot_ms <= horizon_ms]
        start = slots.start
        if start is not None and self._is_one_off(start.slot_ms):
            # The store keeps a one-off waiting until every earlier run has ended.
            return slots._replace(takeovers=tuple(run for run in runs if not run.live(self._store_ms)))
        if not runs or runs[-1].live(self._store_ms):
            return slots
        return self._take_over_or_replace(runs[-1], slots)

    def _take_over_or_replace(self, dead_run: RunRecord, slots: Plan) -> Plan:
        """Decide between continuing the job's newest run, which is dead, and letting a newer slot replace it."""
        with_takeover = slots._replace(takeovers=(dead_run,))
        latest_ms = latest_slot_ms(self._schedule, self._store_ms)
        if latest_ms is not None and self._was_outdated_before_pause(dead_run, latest_ms):
            return slots  # The first run after the pause will end the dead one.
        ignored_until_ms = max(dead_run.slot_ms, self._account.skipped_until_ms)
        if self._account.delaying_pause is not None:
            return with_takeover  # No slot can replace the run, and takeovers continue during a pause.
        if latest_ms is None or latest_ms <= ignored_until_ms or self._was_overlapped(latest_ms):
            return with_takeover  # No newer slot has become due, or it is skipped on purpose.
        if slots.start is not None and slots.start.slot_ms <= self._store_ms:
            return slots._replace(replaces_run=True)

        # Treat a run that was imported from another store's export as long dead. Its `lease_end_ms` is only the time
        # of the import, and does not show how long its real runner has been gone.
        was_dead_at_latest_slot = dead_run.lease_end_ms < latest_ms or dead_run.runner == IMPORT_RUNNER
        has_next_run = slots.start is not None or slots.recheck_ms is not None
        if was_dead_at_latest_slot and has_next_run and not self._account.has_waiting_request:
            return slots  # The next run will end the dead one, without another attempt.
        return with_takeover

    def _was_outdated_before_pause(self, dead_run: RunRecord, latest_ms: int) -> bool:
        """Return whether the job is or was just paused, and a slot that no pause skips came due after the run died.

        Suppose that an hourly run died at 09:10, and a start at 12:30 has left it. A pause at 12:40 must not start it.
        """
        account = self._account
        is_deleted_or_one_off = account.skipped_until_ms == rules.MAX_TIME_MS
        has_next_slot = not is_deleted_or_one_off and next_slot_ms(self._schedule, self._store_ms) is not None
        if not has_next_slot or account.has_waiting_request:
            return False  # Only a takeover can end the run in time.
        paused = list(account.paused)
        if account.delaying_pause is not None:
            paused.append(range(account.delaying_pause.since_ms, rules.MAX_TIME_MS))
        if not any(self._store_ms in times or latest_ms in times for times in paused):
            return False
        newer_ms = next_slot_ms(self._schedule, max(dead_run.slot_ms, dead_run.lease_end_ms))
        if newer_ms is None or newer_ms > latest_ms:
            return False
        return not any(newer_ms in times for times in paused)


def overlapped_times(options: JobOptions, run: RunRecord, store_ms: int) -> list[range]:
    """Return the times at which a slot would have been refused because it overlapped this run.

    The planner must rule these slots out itself. An instance without a free thread does not claim them, so the store
    never refuses them, and they stay due. If the runner then died, a claim for such a slot could win. It would
    supersede the dead run and discard its checkpoint.

    The result also includes the slots of a lapse. Suppose that a job runs every minute, and that the runner of 12:00 is
    frozen from 12:00:10 to 12:03:20 and then renews its lease. The slots up to 12:03 must not supersede that run. They
    count as lost, because nothing was running when they were due.
    """
    if options.overlap != "skip":
        return []
    times = rules.running_times(run, store_ms)
    if run.has_lapsed:
        return [*times, rules.lapsed_times(run, store_ms)]
    return times


def end_of_wait_ms(options: JobOptions, start: Start, run_slot_ms: int, run_started_ms: int) -> int | None:
    """Return until when a slot waits for an earlier slot's unfinished run, or None if it does not.

    Suppose that a job runs every 5 seconds, and the run of :10 starts late, at :16. The slot :15 was due before that
    start, but the store would refuse it as an overlap, and it would be lost needlessly. So the slot waits, for at most
    `SHORT_RUN_MS` and at most one interval. With a longer wait, the job could fall behind for good.
    """
    if options.overlap != "skip" or not run_slot_ms < start.slot_ms <= run_started_ms:
        return None
    return min(run_started_ms + min(start.slot_ms - run_slot_ms, SHORT_RUN_MS), start.expires_ms, start.cutoff_ms)


def skipped_until_ms(facts: JobFacts, paused: Sequence[range], store_ms: int) -> int:
    """Return the time up to which slots were skipped on purpose: by an overlap, a pause or a schedule override."""
    skip_ends = [overridden_until_ms(facts, store_ms), *(times.stop - 1 for times in paused)]
    skip = facts.last_skip
    # A skip in the future is void, because the store's clock has been set back since.
    if skip is not None and skip.reason == "overlap" and skip.slot_ms <= rules.horizon_ms(store_ms):
        skip_ends.append(skip.slot_ms)
    return max(skip_ends)


def late_slot_ms(facts: JobFacts) -> int | None:
    """Return the last skipped slot if the store refused it as too late. Such a slot is not settled."""
    skip = facts.last_skip
    return skip.slot_ms if skip is not None and skip.reason == "late" else None
