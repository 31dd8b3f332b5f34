"""The demo: what it judges, by made-up evidence; and that it happens, fails, and cleans up, with real processes."""

from __future__ import annotations

import json
import os
import re
import select
import signal
import subprocess
import sys
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import pytest

from leaselib import Run
from leaselib._model.views import Attempt
from leaselib._util.clock import from_ms
from leaselib.cli._demo import ALLOWANCE_S, HANDOVER, LEASE_S, RUNNERS, STEPS, TAKEOVER, Evidence, judge
from tests.system.test_cli_terminal import Typed, environment

T_MS = 1_800_000_000_000
ALL = ["instances", "once", "takeover", "hand-over", "finish"]


# ---- judging --------------------------------------------------------------------------------------------------------


def at(seconds: float) -> Any:
    """An instant of the made-up demo."""
    return from_ms(T_MS + round(seconds * 1000))


def run_of(job: str, attempts: list[tuple[str, float, float | None, str | None]], slot: float = 0) -> Run:
    """A run with such attempts: runner, start, end, outcome."""
    log = tuple(
        Attempt(number, runner, at(start), None if end is None else at(end), outcome)
        for number, (runner, start, end, outcome) in enumerate(attempts, 1)
    )
    last = log[-1]
    return Run(
        job=job, slot=at(slot), status="success" if last.outcome == "success" else "running", attempt=last.number,
        handovers=0, token="t", runner=last.runner, fence=1, lease=LEASE_S, lease_end=at(100), released=False,
        reason="scheduled", started_at=last.started_at, ended_at=last.ended_at, error=None, checkpoint=None,
        attempts=log,
    )  # fmt: skip


# app-1 starts at 0 and is killed at 2.7, its lease (last renewed at 2.5) ends at 5.5; app-2 takes over at 6.1, gets its
# SIGTERM at 8.5 and releases at 8.6; app-3 goes on at 9.2 and finishes.
A1, A2, A3 = ("app-1", 0, 5.5, "expired"), ("app-2", 6.1, 8.6, "handed-over"), ("app-3", 9.2, 12, "success")
GOOD = Evidence(
    log=[
        *(f"{runner} up" for runner in RUNNERS),
        *(f"{runner} start report 0 {number}" for number, runner in enumerate(RUNNERS, 1)),
        *(f"app-{n} start tick {n} 1" for n in (1, 2, 3)),
        *(f"app-{1 + n // 5} step {n}" for n in range(1, STEPS + 1)),
        "app-2 step 4",
    ],
    report=run_of("report", [A1, A2, A3]),
    ticks=[run_of("tick", [(f"app-{n}", n, n, "success")], n) for n in (1, 2, 3)],
    sent={"app-1": at(2.7), "app-2": at(8.5)},
)


def reported(*attempts: tuple[str, float, float | None, str | None], **changes: Any) -> Evidence:
    """The same, but the store has other attempts of `report`."""
    return replace(GOOD, report=run_of("report", list(attempts)), **changes)


def test_good_evidence_passes_every_check_with_its_figures() -> None:
    """Takeover from the last heartbeat, from the kill and from the lease's end; hand-over from release and signal."""
    checks = judge(GOOD)
    assert [check["name"] for check in checks if check["ok"]] == ALL
    _, once, takeover, handover, finish = checks
    assert (once["due"], once["started"], once["twice"]) == (3, 3, 0)
    assert {key: takeover[key] for key in ("measured", "bound", "from", "to", "since_kill", "since_lease_end")} == {
        "measured": 3.6, "bound": 4.0, "from": "app-1", "to": "app-2", "since_kill": 3.4, "since_lease_end": 0.6,
    }  # fmt: skip
    assert {key: handover[key] for key in ("measured", "bound", "from", "to", "since_sigterm")} == {
        "measured": 0.6, "bound": 1.0, "from": "app-2", "to": "app-3", "since_sigterm": 0.7,
    }  # fmt: skip
    assert (finish["attempts"], finish["steps"]) == (3, STEPS)


MADE_UP: dict[str, tuple[Evidence, set[str], str]] = {
    "an instance did not come up": (replace(GOOD, log=GOOD.log[1:]), {"instances"}, "app-1 did not come up"),
    "an instance died by itself": (replace(GOOD, died=["app-3 ended"]), {"instances"}, "app-3 ended"),
    "a slot was started twice": (replace(GOOD, log=[*GOOD.log, "app-2 start tick 1 1"]), {"once"}, "1 twice"),
    "no tick ran": (replace(GOOD, ticks=[]), {"once"}, "0 of 0 slots"),
    "nothing ran at all": (Evidence(), set(ALL), "nobody took over after a SIGKILL"),
    "nobody took over": (
        reported(("app-1", 0, None, None), sent={"app-1": at(2.7)}),
        {"takeover", "hand-over", "finish"},
        "nobody took over after a SIGKILL",
    ),
    "the lease ended, but of another instance": (
        reported(("app-3", 0, 5.5, "expired"), A2, A3), {"takeover"}, "nobody took over after a SIGKILL",
    ),
    "the takeover was too late": (reported(A1, ("app-2", 7.2, 8.6, "handed-over"), A3), {"takeover"}, "4.70 s after"),
    "nothing was handed over": (
        reported(A1, ("app-2", 6.1, 11.5, "expired"), A3), {"hand-over"}, "nobody went on after a SIGTERM",
    ),
    "the hand-over was too slow": (reported(A1, A2, ("app-3", 10.2, 13, "success")), {"hand-over"}, "1.60 s after"),
    "a step is missing": (replace(GOOD, log=GOOD.log[:-2]), {"finish"}, f"{STEPS - 1} of {STEPS} steps"),
    "the run is not finished": (reported(A1, A2, ("app-3", 9.2, None, None)), {"finish"}, "is running"),
}  # fmt: skip


@pytest.mark.parametrize("what", MADE_UP)
def test_evidence_with_something_missing_fails_the_checks_that_it_should(what: str) -> None:
    """Those and no others, and the text says what was missing."""
    evidence, fails, text = MADE_UP[what]
    failed = [check for check in judge(evidence) if not check["ok"]]
    assert {check["name"] for check in failed} == fails
    assert any(text in check["text"] for check in failed)


@pytest.mark.parametrize("late", [True, False])
def test_the_bound_is_the_rules_own_and_half_a_second_for_the_machine(late: bool) -> None:
    """No more than that."""
    more = ALLOWANCE_S + (0.001 if late else 0)
    *_, handover, _ = judge(reported(A1, A2, ("app-3", 8.6 + HANDOVER.bound + more, 13, "success")))
    _, _, takeover, *_ = judge(reported(A1, ("app-2", 2.5 + TAKEOVER.bound + more, 8.6, "handed-over"), A3))
    assert (handover["ok"], takeover["ok"]) == (not late, not late)


# ---- real processes -------------------------------------------------------------------------------------------------

BUSY_S = 2.0
"""What the machine may add to a bound here. The demo allows less, and would rightly say that it was missed."""
DEMO = (
    sys.executable,
    "-c",
    f"import sys; from leaselib.cli import _demo, main; _demo.ALLOWANCE_S = {BUSY_S}; sys.exit(main())",
    "demo",
)


@dataclass
class Demo:
    """A demo that runs in the background, its temporary files in a folder of the test's."""

    popen: subprocess.Popen[str]
    folder: Path
    seen: str = ""

    def line_with(self, text: str) -> str:
        """Reads its time line until such a line."""
        assert self.popen.stderr is not None
        for line in self.popen.stderr:
            self.seen += line
            if text in line:
                return line
        raise AssertionError(f"no {text!r} in:\n{self.seen}")

    def pids(self) -> dict[str, int]:
        """Its instances' process ids."""
        found = {runner: int(pid) for runner, pid in re.findall(r"(app-\d) \(pid (\d+)\)", self.line_with("(pid "))}
        assert tuple(found) == RUNNERS
        return found


@pytest.fixture
def demo(tmp_path: Path) -> Any:
    """Starts `leaselib demo --json`; its time line is on standard error."""
    started: list[subprocess.Popen[str]] = []

    def begin() -> Demo:
        env = environment(TMPDIR=str(tmp_path))
        pipe = subprocess.PIPE
        popen = subprocess.Popen([*DEMO, "--json"], stdout=pipe, stderr=pipe, text=True, env=env)
        started.append(popen)
        return Demo(popen, tmp_path)

    yield begin
    for popen in started:
        popen.kill()
        popen.communicate()


def gone(pid: int) -> bool:
    """Whether a process has ended, whether or not anybody has waited for it."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] == "Z"
    except (FileNotFoundError, ProcessLookupError):
        return True


@pytest.mark.system
@pytest.mark.timeout(60)
@pytest.mark.long
def test_the_demo_happens_in_time_and_leaves_nothing_behind(demo: Callable[[], Demo]) -> None:
    """Its summary is one line of JSON; every process and file is gone."""
    it = demo()
    pids = it.pids()
    out, err = it.popen.communicate(timeout=40)
    err = it.seen + err
    assert it.popen.returncode == 0, err
    found = json.loads(out)
    assert found["demo"] is True
    assert found["missing"] == []
    assert found["seconds"] < 30
    checks = {check["name"]: check for check in found["checks"]}
    assert list(checks) == ALL
    assert 3.0 <= checks["takeover"]["measured"] <= checks["takeover"]["bound"] + BUSY_S
    assert checks["takeover"]["since_kill"] < checks["takeover"]["measured"]
    assert 0 <= checks["hand-over"]["measured"] <= checks["hand-over"]["bound"] + BUSY_S
    assert len({checks["takeover"]["from"], checks["takeover"]["to"], checks["hand-over"]["to"]}) == 3
    assert (checks["finish"]["attempts"], checks["finish"]["handovers"]) == (3, 1)
    assert "\x1b" not in err
    assert err.isascii()
    assert f"at most lease + 2 heartbeats = {TAKEOVER.bound:.1f} s" in " ".join(err.split())
    assert f"SIGKILL to {checks['takeover']['from']}" in err
    assert all(gone(pid) for pid in pids.values())
    assert not list(it.folder.iterdir())


@pytest.mark.system
@pytest.mark.timeout(60)
@pytest.mark.long
def test_the_demo_is_drawn_on_a_terminal(tmp_path: Path) -> None:
    """What will happen, a row per instance, the lease, the time line, a closing summary; in 80 columns."""
    typed = Typed(*DEMO, columns=80, TMPDIR=str(tmp_path))
    try:
        assert typed.ended(40) == 0, typed.text
        typed.wait_for("it all happened")
    finally:
        typed.close()
    text = typed.text
    for shown in (
        "Three instances of one program", "backup of report", "up ", "killed", "stopped", "report: running", "s left",
        "SIGKILL to", "took over", "SIGTERM to", "went on", "(bound: 4.00 s)",
        "(bound: 1.00 s)", "ok      takeover",
    ):  # fmt: skip
        assert shown in text
    assert typed.raw.rindex("\x1b[?25h") > typed.raw.rindex("\x1b[?25l")
    assert not list(tmp_path.iterdir())


@pytest.mark.system
@pytest.mark.timeout(60)
@pytest.mark.long
def test_the_demo_fails_and_says_why_if_nobody_is_left_to_take_over(demo: Callable[[], Demo]) -> None:
    """Both backups are killed as soon as the runner was."""
    it = demo()
    pids = it.pids()
    killed = re.search(r"SIGKILL to (app-\d)", it.line_with("SIGKILL to"))
    assert killed is not None
    for runner, pid in pids.items():
        if runner != killed.group(1):
            os.kill(pid, signal.SIGKILL)
    out, err = it.popen.communicate(timeout=30)
    assert it.popen.returncode == 1
    found = json.loads(out)
    assert found["demo"] is False
    missing = {text.partition(":")[0] for text in found["missing"]}
    assert missing == {"instances", "takeover", "hand-over", "finish"}
    assert "nobody took over after a SIGKILL" in out
    assert "MISSED" in err
    assert not list(it.folder.iterdir())


@pytest.mark.system
@pytest.mark.timeout(60)
@pytest.mark.parametrize(
    ("number", "code"), [(signal.SIGINT, 130), (signal.SIGTERM, -15), (signal.SIGHUP, -1), (signal.SIGKILL, -9)]
)
@pytest.mark.long
def test_the_demo_cleans_up_however_it_is_ended(demo: Callable[[], Demo], number: int, code: int) -> None:
    """But for Ctrl-C, the instances see to it themselves."""
    it = demo()
    pids = it.pids()
    it.line_with("attempt 1 started")
    ends = [os.pidfd_open(pid) for pid in pids.values()]
    it.popen.send_signal(number)
    assert it.popen.wait(15) == code
    for end in ends:
        assert select.select([end], [], [], 15)[0], "an instance goes on"
        os.close(end)
    assert list(it.folder.iterdir()) == []
