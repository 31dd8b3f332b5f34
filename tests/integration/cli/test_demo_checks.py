"""The demo's checks, applied to synthetic observations."""

from dataclasses import replace
from types import SimpleNamespace
from unittest import mock

import pytest

from leaselib._leases.views import Attempt
from leaselib._util.clock import from_ms
from leaselib.cli._demo import scenario
from leaselib.cli._demo.application import STEPS
from leaselib.cli._demo.checks import HANDOVER, RUNNERS, TAKEOVER, TOLERANCE_S, Observations, evaluate

CHECK_NAMES = ["instances", "once", "takeover", "hand-over", "finish"]


def at(seconds):
    return from_ms(1_800_000_000_000 + round(seconds * 1000))


# app-1 sends its last heartbeat at 2.5 s and is killed at 2.7 s. app-2 receives SIGTERM at 8.5 s.
FIRST = Attempt(number=1, runner="app-1", started_at=at(0), ended_at=at(5.5), outcome="expired")
SECOND = Attempt(number=2, runner="app-2", started_at=at(6.1), ended_at=at(8.6), outcome="handed-over")
THIRD = Attempt(number=3, runner="app-3", started_at=at(9.2), ended_at=at(12), outcome="success")
LOG = [
    *(f"{runner} up" for runner in RUNNERS),
    *(f"{runner} start report 0 {attempt}" for attempt, runner in enumerate(RUNNERS, 1)),
    *(f"{runner} start tick {slot} 1" for slot, runner in enumerate(RUNNERS)),
    "app-2 step 4",  # A step may be repeated after a takeover.
    *(f"app-{1 + step // 5} step {step}" for step in range(1, STEPS + 1)),
]


def observe(first=FIRST, second=SECOND, third=THIRD, **changes):
    """Return the observations of a successful demo, with some attempts or fields replaced."""
    attempts = [attempt for attempt in (first, second, third) if attempt is not None]
    status = attempts[-1].outcome or "running"
    successful = Observations(
        log=LOG,
        report=SimpleNamespace(status=status, attempt=len(attempts), handovers=1, attempts=attempts),
        ticks=[SimpleNamespace(slot=at(slot), runner=runner) for slot, runner in enumerate(RUNNERS)],
        signalled_at={"app-1": at(2.7), "app-2": at(8.5)},
    )
    return replace(successful, **changes)


def unfinished(attempt):
    return replace(attempt, ended_at=None, outcome=None)


def test_successful_demo_passes_with_measurements():
    checks = [check.to_json() for check in evaluate(observe())]
    assert [check["name"] for check in checks if check["ok"]] == CHECK_NAMES
    _, once, takeover, handover, finish = checks
    assert (once["due"], once["started"], once["twice"]) == (3, 3, 0)
    assert (takeover["from"], takeover["to"], takeover["measured"], takeover["bound"]) == ("app-1", "app-2", 3.6, 4.0)
    assert (takeover["since_kill"], takeover["since_lease_end"]) == (3.4, 0.6)
    assert (handover["from"], handover["to"], handover["measured"], handover["bound"]) == ("app-2", "app-3", 0.6, 1.0)
    assert handover["since_sigterm"] == 0.7
    assert (finish["attempts"], finish["steps"]) == (3, STEPS)


@pytest.mark.parametrize(
    ("observed", "expected_failures", "message"),
    [
        (observe(log=LOG[1:]), ["instances"], "app-1 did not start"),
        (observe(crashes=["app-3 exited"]), ["instances"], "app-3 exited"),
        (observe(log=[*LOG, "app-3 start tick 1 1"]), ["once"], "1 duplicated"),
        (observe(ticks=[]), ["once"], "0 of 0 ticks"),
        (Observations(), CHECK_NAMES, "no takeover followed the SIGKILL"),
        (observe(unfinished(FIRST), None, None), ["takeover", "hand-over", "finish"], "no takeover"),
        (observe(first=replace(FIRST, runner="app-3")), ["takeover"], "no takeover"),
        (observe(second=replace(SECOND, started_at=at(7.2))), ["takeover"], "4.70 s after"),
        (observe(second=replace(SECOND, outcome="expired")), ["hand-over"], "no hand-over followed the SIGTERM"),
        (observe(third=replace(THIRD, started_at=at(10.2))), ["hand-over"], "1.60 s after"),
        (observe(log=LOG[:-1]), ["finish"], f"{STEPS - 1} of {STEPS} steps"),
        (observe(third=unfinished(THIRD)), ["finish"], "report: running"),
    ],
)
def test_each_defect_fails_only_its_checks(observed, expected_failures, message):
    failed = [check for check in evaluate(observed) if not check.ok]
    assert [check.name for check in failed] == expected_failures
    assert any(message in check.text for check in failed)


@pytest.mark.parametrize(("excess_s", "passes"), [(TOLERANCE_S, True), (TOLERANCE_S + 0.001, False)])
def test_bounds_allow_exactly_the_tolerance(excess_s, passes):
    observed = observe(
        second=replace(SECOND, started_at=at(2.5 + TAKEOVER.bound_s + excess_s)),
        third=replace(THIRD, started_at=at(8.6 + HANDOVER.bound_s + excess_s)),
    )
    _, _, takeover, handover, _ = evaluate(observed)
    assert takeover.ok == handover.ok == passes


@pytest.fixture
def demo():
    """Return a scenario whose instances are all up."""
    demo = scenario.Scenario()
    demo._processes = {runner: mock.Mock(**{"poll.return_value": None}) for runner in RUNNERS}
    return demo


def test_demo_ends_at_its_time_limit(demo, monkeypatch):
    assert not demo._is_finished()
    monkeypatch.setattr(scenario, "TIME_LIMIT_S", 0)
    assert demo._is_finished()


@pytest.mark.parametrize(
    ("status", "log", "earlier", "signalled"),
    [
        pytest.param("running", LOG, [], ["app-1"], id="due"),
        pytest.param("failed", LOG, [], [], id="the report has ended"),
        pytest.param("running", LOG[1:], [], [], id="an instance is not up"),
        pytest.param("running", LOG, ["app-1"], [], id="its runner is already dead"),
    ],
)
def test_signal_waits_until_it_can_show_a_failover(demo, status, log, earlier, signalled):
    report = SimpleNamespace(status=status, runner="app-1")
    demo._observed = Observations(log=log, report=report, signalled_at=dict.fromkeys(earlier, at(0)))
    demo._send_signal_if_due()
    assert [runner for runner, process in demo._processes.items() if process.method_calls] == signalled
