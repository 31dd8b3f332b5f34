"""Count the situations that a history reached, to show that the seeds exercise rare paths."""

from collections import Counter

from tests.search.seeded_core.plan import OPERATOR_ACTIONS
from tests.support.history.job_model import has_lapsed

BRANCHES = (
    # Claims
    "won", "won again", "running", "finished", "interrupted", "overlap", "superseded", "repeated", "late", "early",
    "gone", "paused", "rescheduled", "takeover", "hand-over", "catch-up", "manual", "resumed", "trimmed", "clamped",
    "closed dead run", "late duplicate", "takeover after an overlap", "deferred takeover",
    # Other requests
    "refused heartbeat", "refused finish", "repeated finish", "accepted release", "repeated release",
    "release without attempt", "final progress", "ctx.finish commit", "ctx.finish rollback",
    # Events
    "skip overlap", "skip late", "skip missed", "skip busy", "skip superseded", "skip repeated", "skip paused",
    "lost refused", "lost unreachable", "lost timeout",
    "interrupted stopping", "interrupted max_attempts", "interrupted superseded",
    "store_error", "store_error reset", "store_ok", "failed", "failed cancelled", "success",
    # Faults
    "abort timeout", "failover", "slow start", "expired before start", "response to a duplicate", "upgrade",
    "abandoned", "removed", "unconfirmed claim", "unconfirmed finish", "stale claim", "stale heartbeat", "stale scan",
    "refused by the old primary", "rejected",
    *(f"operator {action}" for action in OPERATOR_ACTIONS),
)  # fmt: skip


def count_branches(cluster):
    counts = Counter(cluster.counts)
    counts.update(_decision_branches(cluster.entries))
    for _, _, event in cluster.events():
        counts.update([event.name, f"{event.name} {event.reason}"])
    for member in cluster.members:
        counts.update(f"abort {reason}" for _, reason in member.signals.values())
    return counts


def _decision_branches(entries):
    last_overlap_ms = {}
    for entry in entries:
        if entry.op == "claim":
            yield from _claim_branches(entry)
            took_over = any(run.attempt > 1 and run.started_ms == entry.now_ms for run in entry.puts)
            if entry.response.outcome == "overlap":
                last_overlap_ms[entry.job] = max(entry.slot_ms, last_overlap_ms.get(entry.job, 0))
            elif took_over and entry.slot_ms < last_overlap_ms.get(entry.job, 0):
                yield "takeover after an overlap"
        elif not entry.response:
            yield f"refused {entry.op}"
        else:
            yield f"accepted {entry.op}" if entry.puts or entry.drops else f"repeated {entry.op}"


def _claim_branches(entry):
    outcome = entry.response.outcome
    record = entry.response.record
    if entry.drops:
        yield "trimmed"
    if entry.response.interrupted:
        yield "closed dead run"
    if outcome != "won":
        yield outcome
        if any(written.status == "running" for written in entry.puts):
            yield "clamped"
        is_foreign_run = outcome == "running" and record.token != entry.token
        if is_foreign_run and entry.request.takeover_of is None and not record.live(entry.now_ms):
            yield "late duplicate"
    elif record.started_ms == entry.now_ms and not has_lapsed(record):
        yield "won"
        yield record.reason
        if record.attempt > 1 and record.checkpoint is not None:
            yield "resumed"
    else:
        yield "won again"
