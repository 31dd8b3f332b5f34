"""Check the demo's observations against the guarantees of the lease rules."""

from collections import Counter
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any

from leaselib._leases.views import Run
from leaselib.cli._demo.application import HEARTBEAT_S, LEASE_S, STEPS

RUNNERS = ("app-1", "app-2", "app-3")
TOLERANCE_S = 0.5
"""How far a busy machine may exceed a bound before the check fails."""


@dataclass(frozen=True)
class Failover:
    """One way in which the report moves to another instance."""

    name: str
    signal: str
    after_steps: int  # Send the signal once this many steps are complete.
    outcome: str  # How the signalled attempt must end.
    bound_s: float  # The longest allowed time from the last heartbeat or the release to the next attempt.


TAKEOVER = Failover(
    name="takeover", signal="SIGKILL", after_steps=4, outcome="expired", bound_s=LEASE_S + 2 * HEARTBEAT_S
)
HANDOVER = Failover(name="hand-over", signal="SIGTERM", after_steps=8, outcome="handed-over", bound_s=2 * HEARTBEAT_S)
FAILOVERS = (TAKEOVER, HANDOVER)


@dataclass
class Observations:
    """What the instances logged, what the store recorded and what happened to the processes."""

    log: list[str] = field(default_factory=list)
    report: Run | None = None
    ticks: list[Run] = field(default_factory=list)
    signalled_at: dict[str, datetime] = field(default_factory=dict)  # By runner, in the order of FAILOVERS.
    crashes: list[str] = field(default_factory=list)

    @property
    def not_started(self) -> list[str]:
        return [runner for runner in RUNNERS if f"{runner} up" not in self.log]

    @property
    def completed_steps(self) -> int:
        return len(self.count_messages("step"))

    def count_messages(self, kind: str) -> Counter[str]:
        """Count the log messages of one kind, ignoring which runner wrote them."""
        messages = [line.partition(" ")[2] for line in self.log]
        return Counter(message for message in messages if message.startswith(f"{kind} "))


@dataclass(frozen=True)
class Check:
    """The result of one check. `extra` holds further keys for the JSON output."""

    name: str
    ok: bool
    text: str
    measured_s: float | None = None
    bound_s: float | None = None
    extra: dict[str, Any] = field(default_factory=dict)

    def to_json(self) -> dict[str, Any]:
        return {
            "name": self.name,
            "ok": self.ok,
            "text": self.text,
            "measured": self.measured_s,
            "bound": self.bound_s,
            **self.extra,
        }


def evaluate(observed: Observations) -> list[Check]:
    return [
        _check_instances(observed),
        _check_no_duplicates(observed),
        _check_failover(observed, TAKEOVER),
        _check_failover(observed, HANDOVER),
        _check_completion(observed),
    ]


def _check_instances(observed: Observations) -> Check:
    problems = [f"{runner} did not start" for runner in observed.not_started] + observed.crashes
    text = "; ".join(problems) or f"{len(RUNNERS)} processes shared one SQLite file"
    return Check(name="instances", ok=not problems, text=text)


def _check_no_duplicates(observed: Observations) -> Check:
    # The store always holds one run per slot, so only the instances' log can reveal a duplicate start.
    duplicates = [start for start, count in observed.count_messages("start").items() if count > 1]
    slots = [run.slot for run in observed.ticks]
    due = 0
    if slots:
        due = round((max(slots) - min(slots)).total_seconds()) + 1
    by_runner = Counter(run.runner for run in observed.ticks)
    shares = ", ".join(f"{runner}: {by_runner[runner]}" for runner in RUNNERS)
    return Check(
        name="once",
        ok=bool(slots) and not duplicates,
        text=f"{len(slots)} of {due} ticks ran, {len(duplicates)} duplicated ({shares})",
        extra={"due": due, "started": len(slots), "twice": len(duplicates)},
    )


def _check_failover(observed: Observations, failover: Failover) -> Check:
    index = FAILOVERS.index(failover)
    attempts = observed.report.attempts[index : index + 2] if observed.report else ()
    if len(attempts) < 2 or attempts[0].outcome != failover.outcome or attempts[0].runner not in observed.signalled_at:
        text = f"no {failover.name} followed the {failover.signal}"
        return Check(name=failover.name, ok=False, text=text, bound_s=failover.bound_s)

    earlier, later = attempts
    assert earlier.ended_at is not None
    gap_s = (later.started_at - earlier.ended_at).total_seconds()
    since_signal_s = (later.started_at - observed.signalled_at[earlier.runner]).total_seconds()
    if failover is TAKEOVER:
        measured_s = round(gap_s + LEASE_S, 3)  # An expired attempt ends one lease after its last heartbeat.
        text = f"{later.runner} took over {measured_s:.2f} s after the last heartbeat"
        timings = {"since_kill": since_signal_s, "since_lease_end": gap_s}
    else:
        measured_s = gap_s
        text = f"{later.runner} resumed {measured_s:.2f} s after the release"
        timings = {"since_sigterm": since_signal_s}
    return Check(
        name=failover.name,
        ok=measured_s <= failover.bound_s + TOLERANCE_S,
        text=f"{text}, {since_signal_s:.2f} s after {failover.signal}",
        measured_s=measured_s,
        bound_s=failover.bound_s,
        extra={"from": earlier.runner, "to": later.runner, **timings},
    )


def _check_completion(observed: Observations) -> Check:
    report = observed.report
    steps = observed.completed_steps
    status = report.status if report else "not started"
    attempts = report.attempt if report else 0
    return Check(
        name="finish",
        ok=status == "success" and steps == STEPS,
        text=f"report: {status} after {attempts} attempts, {steps} of {STEPS} steps done",
        extra={"attempts": attempts, "handovers": report.handovers if report else 0, "steps": steps},
    )
