"""What must hold of a simulated history. Pure.

Decisions and facts are judged by `history.check`, as those of real processes are. What only a look into the decision
objects tells, or the plan, is judged here, in the terms of `history.INVARIANTS`; and beside those:

- S15, S17, L6 while the cluster runs: no handler starts when its lease isn't to be trusted any more, no lease is
  trusted for longer than it may be, and each handler is told in time when trust has ended.
- S18 A handler whose run was refused is told.
- L1, L2, L9, L16 from `settled_ms` on.
- L12 After the end nothing is left: no attempt, no call under way, every worker free.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator

from leaselib._model.records import ClaimResponse, Record
from leaselib._monitoring.overdue import find_overdue
from leaselib._util.clock import to_ms
from tests.simulation.cluster import Cluster, Member, member_of, slots
from tests.simulation.plan import Plan, spec_of
from tests.support import history
from tests.support.harness import START_MS
from tests.support.history import liveness
from tests.support.history.processes import LAST

Problem = tuple[str, str]
NOT_MISSED_MS = 1_000
"""No slot is missed so soon, unless the event says why."""
EPSILON_MS = 300
"""Beside two heartbeats a takeover may take the time of a check's request and answer."""


def run(plan: Plan) -> tuple[Cluster, list[Problem]]:
    """Carries a plan out and judges it. Problems are (invariant, text), at most a few of each."""
    cluster = Cluster(plan).carry_out()
    problems = [*coverage(cluster), *untrue_skips(cluster), *caught_up(cluster), *going_on(cluster)]
    problems += [*left_alone(cluster), *unfound(cluster), *watches(cluster), *false_alarms(cluster)]
    cluster.shut_down()
    problems += _problems(asked_for(cluster))
    problems += [(violation.id, str(violation)) for violation in history.check(cluster.history())]
    problems += cluster.problems
    problems += [*untold(cluster), *left_over(cluster)]
    return cluster, problems


def false_alarms(cluster: Cluster) -> Iterator[Problem]:
    """No slot is told as overdue that the store has started or held up since the faults ended."""
    for job, slot_ms, why in find_overdue(cluster.store, lambda: True):
        for entry in cluster.entries[cluster.settled_index :]:
            outcome = entry.answer.outcome if isinstance(entry.answer, ClaimResponse) else None
            if (entry.job, entry.slot_ms) == (job, slot_ms) and outcome in ("won", "overlap", "paused", "rescheduled"):
                yield "L1", f"slot {slot_ms} of {job} was told as overdue ({why}), and its claim {outcome!r}"


def coverage(cluster: Cluster) -> Iterator[Problem]:
    """L1, of the time in which no fault is on."""
    plan = cluster.plan
    every_ms = {job.name: job.every_ms for job in plan.jobs}
    offset_ms = cluster.store_offset_ms
    dealt: dict[tuple[str, int], int] = {}  # when first, on the store's clock as it is now; 0: before, on whichever
    for index, entry in enumerate(cluster.entries):
        if isinstance(entry.answer, ClaimResponse) and entry.answer.outcome != "early":
            dealt.setdefault((entry.job, entry.slot_ms), entry.now_ms if index >= cluster.settled_index else 0)
    for member in cluster.everyone:
        for at, event in member.told:
            if event.name == "skip" and event.job is not None and event.slot_ms is not None:
                for n in range(event.count or 1):  # one event may stand for several slots in a row
                    slot = (event.job, event.slot_ms + n * every_ms[event.job])
                    dealt[slot] = min(dealt.get(slot, at + offset_ms), at + offset_ms)
    due: list[tuple[str, int]] = []
    latest: dict[tuple[str, int], int] = {}
    for job in plan.jobs:
        within_ms = round(job.options["jitter"] * 1000) + EPSILON_MS
        first_ms = START_MS + plan.settled_ms + offset_ms
        last_ms = cluster.store_ms - round(job.options["jitter"] * 1000) - 2_000
        if any(member.core.crew.free < 1 for member in cluster.living()):
            last_ms -= round(job.options["max_late"] * 1000)  # until then a claim waits for a free worker
        for slot_ms in slots(job, first_ms, last_ms):
            due.append((job.name, slot_ms))
            at_ms = slot_ms - offset_ms
            if any(member.had_a_worker(at_ms, at_ms + within_ms + 1, within_ms) for member in cluster.everyone):
                latest[job.name, slot_ms] = slot_ms + within_ms
    yield from _problems(liveness.coverage(due, dealt))
    yield from _problems(liveness.in_time(latest, dealt))


def untrue_skips(cluster: Cluster) -> Iterator[Problem]:
    """L1: a slot that found no worker in time came when there was none; and while nothing is wrong, so did one that was
    missed.
    """
    jitter_ms = {job.name: round(job.options["jitter"] * 1000) for job in cluster.plan.jobs}  # until then nobody claims
    heartbeat_ms = {job.name: spec_of(job, 0).options.heartbeat_ms for job in cluster.plan.jobs}
    settled_ms, unsteady_ms = START_MS + cluster.plan.settled_ms, min([ms for ms, _ in cluster.unquiet], default=None)
    for member in cluster.everyone:
        for at_ms, event in member.told:
            if event.name != "skip" or event.slot_ms is None or event.reason not in ("busy", "missed"):
                continue
            steady = unsteady_ms is None or at_ms < unsteady_ms  # the store's clock was that of the world
            due_ms = event.slot_ms - (0 if steady else cluster.store_offset_ms)
            calm = at_ms >= settled_ms and due_ms >= settled_ms
            slow = cluster.plan.slow(due_ms - START_MS, at_ms - START_MS)
            # After an outage a slot may give way to a runner, and the job's next one then has to wait for that.
            gave_way_ms = 2 * heartbeat_ms[event.job or ""] + EPSILON_MS
            slow |= cluster.plan.away(due_ms - gave_way_ms - START_MS, at_ms - START_MS)
            slow |= _in_trouble(member, due_ms - gave_way_ms, at_ms)
            judged = calm or (steady and not slow and event.reason == "busy")
            at_once = calm and event.reason == "missed" and event.error is None and at_ms < due_ms + NOT_MISSED_MS
            if at_once or (judged and member.had_a_worker(due_ms, at_ms, jitter_ms[event.job or ""] + EPSILON_MS)):
                yield "L1", f"{member.name} skipped {event.slot_ms} of {event.job} as {event.reason}, which isn't so"


def _in_trouble(member: Member, since_ms: int, until_ms: int) -> bool:
    """Whether it had told of trouble with its store by then that wasn't over before the first of these."""
    names = {"store_error": 1, "store_ok": -1}
    told = [(ms, names[e.name]) for ms, e in member.told if e.name in names and e.reason != "reset" and e.token is None]
    told = [(ms, change) for ms, change in told if ms <= until_ms]
    return bool(told) and (told[-1][0] >= since_ms or sum(change for _, change in told) > 0)


def caught_up(cluster: Cluster) -> Iterator[Problem]:
    """L8, of the instances that started while nothing was wrong, and had a worker for it."""
    if cluster.plan.peopled:
        return  # what was due before somebody paused the job, or changed its schedule, isn't caught up
    decided: dict[tuple[str, int], int] = {}
    for entry in cluster.entries:
        if isinstance(entry.answer, ClaimResponse):
            decided.setdefault((entry.job, entry.slot_ms), entry.now_ms)
    for member in cluster.everyone:
        began_ms = member.busy[0][0]
        for job in cluster.plan.jobs:
            options = spec_of(job, member.version).options
            within_ms = options.jitter(job.every_ms) + EPSILON_MS
            until_ms, slot_ms = began_ms + within_ms, began_ms // job.every_ms * job.every_ms
            if (
                until_ms < min([cluster.now_ms, *(since_ms for since_ms, _ in cluster.unquiet)])
                and until_ms < slot_ms + min(options.catch_up_ms, job.catch_up_until_ms)
                and cluster.plan.calm_from(began_ms - START_MS, until_ms - START_MS)
                and member.had_a_worker(began_ms, until_ms + 1, within_ms)
            ):
                what = f"slot {slot_ms} of {job.name} was dealt with after {member.name} started, if at all,"
                at_ms = decided.get((job.name, slot_ms), cluster.now_ms)
                yield from _problems(liveness.soon("L8", what, began_ms, at_ms, within_ms))


def going_on(cluster: Cluster) -> Iterator[Problem]:
    """L16, of what was answered in the calm time to claims of slots."""
    steps = [fault.amount for fault in cluster.plan.faults if fault.kind == "store-step"]
    if steps and not (len(steps) == 2 and steps[0] == -steps[1] > 0):
        return  # the clock shows again what it has shown before: what was due then may have run
    answers: defaultdict[str, Counter[str]] = defaultdict(Counter)
    for entry in cluster.entries[cluster.settled_index :]:
        if isinstance(entry.answer, ClaimResponse) and entry.request is not None and entry.request.takeover_of is None:
            answers[entry.job][entry.answer.outcome] += 1
    for job, outcomes in answers.items():
        yield from _problems(liveness.going_on(job, outcomes))


def _problems(found: Iterable[history.Violation]) -> Iterator[Problem]:
    return ((violation.id, violation.text) for violation in found)


def left_alone(cluster: Cluster) -> Iterator[Problem]:
    """L2, L3, L5, of the runs that died or were released in the calm time."""
    offset_ms, plan = cluster.store_offset_ms, cluster.plan
    allowed_ms = {job.name: round(2_000 * job.options["heartbeat"]) + EPSILON_MS for job in plan.jobs}
    since_ms, told = START_MS + plan.settled_ms + offset_ms, _told_of(cluster)
    hung = {(it, e.token) for it in cluster.everyone for _, e in it.told if (e.name, e.reason) == ("lost", "timeout")}

    def late(record: Record, over_ms: int, decided_ms: int) -> bool:
        within_ms = allowed_ms[record.job]
        return (
            over_ms >= since_ms
            and decided_ms > over_ms + within_ms
            and any(
                member.had_a_worker(max(over_ms, first_ms) - offset_ms, decided_ms - offset_ms, within_ms)
                for member, first_ms in told.get((record.job, record.slot_ms), ())
                if (member, record.token) not in hung  # nobody starts a run again beside its own handler that hangs
            )
        )

    over: dict[tuple[str, int], tuple[Record, int]] = {}
    for index, entry in enumerate(cluster.entries):
        if entry.op == "loss":
            over = {}
        for record in entry.puts:
            key = (record.job, record.slot_ms)
            before = over.pop(key, None)
            if before is not None and index >= cluster.settled_index and late(*before, entry.now_ms):
                yield "L2", f"{before[0]} was over at {before[1]}, and next decided at {entry.now_ms}"
            if record.status == "running":
                over[key] = (record, entry.now_ms if record.released else record.lease_end_ms)
    for record, over_ms in over.values():
        if late(record, over_ms, cluster.store_ms):
            yield "L2", f"{record} was over at {over_ms}, and not decided by {cluster.store_ms}"


def unfound(cluster: Cluster) -> Iterator[Problem]:
    """L2, of the runs that are left at the end, whoever was told of them."""
    if cluster.unquiet:
        return
    heartbeat_ms = {job.name: round(1_000 * job.options["heartbeat"]) for job in cluster.plan.jobs}
    for run in cluster.store.all_records():
        within_ms = liveness.FOUND_MS + 2 * heartbeat_ms[run.job] + EPSILON_MS
        over_ms = run.lease_end_ms
        if any(member.had_a_worker(over_ms, cluster.now_ms, within_ms) for member in cluster.everyone):
            yield from _problems(liveness.dead_runs([run.to_run()], cluster.now_ms, within_ms))


def _told_of(cluster: Cluster) -> dict[tuple[str, int], list[tuple[Member, int]]]:
    """Who was told by the store that a run is alive elsewhere (its own answer, or the run in the way), so watches it;
    and when first, on the store's clock.
    """
    members = {member.name: member for member in cluster.everyone}
    found: dict[tuple[str, int], dict[str, int]] = {}
    for entry in cluster.entries:
        answer = entry.answer
        if isinstance(answer, ClaimResponse) and answer.outcome in ("running", "overlap") and answer.record is not None:
            told = member_of(entry.token)
            if member_of(answer.record.token) != told:  # else it is its own
                found.setdefault((entry.job, answer.record.slot_ms), {}).setdefault(told, entry.now_ms)
    return {key: [(members[name], ms) for name, ms in of.items()] for key, of in found.items()}


def asked_for(cluster: Cluster) -> Iterator[history.Violation]:
    """S35, of a store that has lost nothing."""
    if any(entry.op == "loss" for entry in cluster.entries):
        return
    started = Counter(
        entry.job for entry in cluster.entries for put in entry.puts
        if (put.reason, put.attempt, put.token, put.started_ms) == ("manual", 1, entry.token, entry.now_ms)
        and entry.op == "claim"
    )  # fmt: skip
    for job, count in started.items():
        yield from liveness.requests(job, cluster.asked[job], count)


def watches(cluster: Cluster) -> Iterator[Problem]:
    """L9, at the end of the calm time."""
    for member in cluster.living():
        if member.core.crew.free < 1:
            continue  # a check may win, so it waits for a free worker
        for job in member.core.jobs.values():
            for slot_ms in job.watched:
                run = cluster.run(slot_ms, job.name)
                if run is None or run.ended_at is None:
                    continue
                ago_ms = cluster.store_ms - to_ms(run.ended_at)
                allowed_ms = job.options.lease_ms + 2 * job.options.heartbeat_ms + 1_000
                yield from _problems(liveness.watches([(member.name, (job.name, slot_ms), ago_ms)], allowed_ms))


def untold(cluster: Cluster) -> Iterator[Problem]:
    """S18, the runner's side of it."""
    for member in cluster.everyone:
        ended = Counter(event.token for _, event in member.told if event.name in LAST)
        for _, event in member.told:
            refused = event.name == "lost" and event.reason == "refused" and event.token in cluster.handlers
            if refused and event.token not in member.signals and event.duration_ms is None and ended[event.token] == 1:
                yield "S18", f"{event.token} on {member.name} was refused, and its handler not told"


def left_over(cluster: Cluster) -> Iterator[Problem]:
    """L12, after the end."""
    before = {"attempts": 0, "trips": 0, "words": 0, "free workers": cluster.plan.workers}
    for member in cluster.living():
        core = member.core
        lanes = (core.contact.runs, core.contact.beats)
        unsaid = 0 if lanes[0].pause_ms else len(lanes[0].waiting)  # else it was given up
        after = (len(core.attempts), sum(lane.travelling for lane in lanes), unsaid, core.crew.free)
        yield from _problems(liveness.left_over(member.name, before, dict(zip(before, after, strict=True))))


BRANCHES = (
    "won", "won again", "running", "finished", "interrupted", "overlap", "superseded", "repeated", "late", "early",
    "gone", "takeover", "hand-over", "catch-up", "manual", "resumed", "trimmed", "clamped", "doomed", "late copy",
    "goes on after a refused slot",
    "refused heartbeat", "refused finish", "repeated finish", "accepted release", "repeated release",
    "skip overlap", "skip late", "skip missed", "skip busy", "skip superseded", "skip repeated", "lost refused",
    "lost unreachable", "lost timeout",
    "interrupted stopping", "interrupted unreachable", "interrupted max_attempts", "interrupted superseded",
    "store_error", "store_error reset", "store_ok", "failed", "success", "timeout", "failover", "slow start",
    "slept between win and start", "a copy's answer", "orphan release", "held back", "other options",
    "paused", "rescheduled", "skip paused", "failed cancelled", "last progress",
    "people hold-up", "people resume", "people cancel", "people reschedule", "people ask",
    "abandoned", "removed", "ctx.finish, commit", "ctx.finish, roll back",
    "unconfirmed claim", "unconfirmed finish", "stale claim", "stale heartbeat", "stale look",
    "refused by the old primary",
)  # fmt: skip
"""Rare and less rare branches. A whole session of seeds must reach each of them."""


def reached(cluster: Cluster) -> Counter[str]:
    """How often a history went through each branch."""
    counts = Counter(cluster.counts)
    repeated: set[tuple[str, str, str | None]] = set()
    refused: dict[str, int] = {}  # by job, the latest slot that was refused as an overlap
    for entry in cluster.entries:
        if isinstance(entry.answer, ClaimResponse):
            _count_claim(counts, entry, entry.answer)
            if entry.answer.outcome == "overlap":
                refused[entry.job] = max(entry.slot_ms, refused.get(entry.job, 0))
            elif any(run.attempt > 1 and run.started_ms == entry.now_ms for run in entry.puts):
                counts["goes on after a refused slot"] += entry.slot_ms < refused.get(entry.job, 0)
        elif entry.op in ("heartbeat", "finish", "release"):
            key = (entry.op, entry.token, entry.status)
            name = "refused" if not entry.answer else "repeated" if key in repeated and not entry.puts else "accepted"
            counts[f"{name} {entry.op}"] += 1
            repeated.add(key)
    for member in cluster.everyone:
        for _, event in member.told:
            counts[event.name] += 1
            if event.reason is not None:
                counts[f"{event.name} {event.reason}"] += 1
        counts["timeout"] += sum(why == "timeout" for _, why in member.signals.values())
    return counts


def _count_claim(counts: Counter[str], entry: history.Entry, answer: ClaimResponse) -> None:
    record = answer.record
    counts["trimmed"] += len(entry.drops)
    counts["doomed"] += len(answer.interrupted)
    if answer.outcome != "won" or record is None:
        counts[answer.outcome] += 1
        counts["clamped"] += any(put.status == "running" for put in entry.puts)
        new = entry.request is not None and entry.request.takeover_of is None
        if answer.outcome == "running" and record is not None and new and record.token != entry.token:
            counts["late copy"] += not record.live(entry.now_ms)
    elif record.started_ms == entry.now_ms and record.lease_end_ms == entry.now_ms + record.lease_ms:
        counts["won"] += 1
        counts[record.reason] += 1
        counts["resumed"] += record.attempt > 1 and record.checkpoint is not None
    else:
        counts["won again"] += 1
