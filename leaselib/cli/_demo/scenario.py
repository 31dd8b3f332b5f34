"""Start the demo's instances, kill one, shut down another, and record what happens.

The instances have two jobs. `tick` runs every second. `report` has one long run, whose runners receive the signals.
"""

import subprocess
import sys
import tempfile
from collections import Counter
from contextlib import ExitStack, closing
from datetime import timedelta
from pathlib import Path

from leaselib._monitoring.reports.display import format_state, lease_left_s, lease_state
from leaselib._monitoring.views import ProgressView
from leaselib._util import clock
from leaselib._util.formatting import format_duration
from leaselib.cli._demo.application import DATABASE_NAME, STEPS
from leaselib.cli._demo.checks import FAILOVERS, RUNNERS, TAKEOVER, Observations
from leaselib.cli._output import Color, live_display, print_text
from leaselib.cli._rendering.changes import run_changes
from leaselib.cli._rendering.describe import describe_progress
from leaselib.cli._rendering.table import Row, format_table
from leaselib.stores import SQLiteStore, Store

REPORT_DELAY = timedelta(seconds=3)
TIME_LIMIT_S = 26.0
POLL_INTERVAL_S = 0.1
LOG_NAME = "log"
INSTANCE_PROGRAM = "import sys; from leaselib.cli._demo.application import run_instance; run_instance(*sys.argv[1:])"


class Scenario:
    """One execution of the demo."""

    def __init__(self) -> None:
        self._observed = Observations()
        self._started_ms = clock.SYSTEM.boot_ms()
        self._polled_at = clock.from_ms(clock.SYSTEM.wall_ms())
        self._report_slot = self._polled_at + REPORT_DELAY
        self._processes: dict[str, subprocess.Popen[bytes]] = {}

    @property
    def elapsed_s(self) -> float:
        return (clock.SYSTEM.boot_ms() - self._started_ms) / 1000

    def run(self, *, plain: bool) -> Observations:
        """Run until the report ends, all instances exit or time is up. Leave no process or file behind."""
        with ExitStack() as cleanup:
            temporary = tempfile.TemporaryDirectory(prefix="leaselib-demo-", ignore_cleanup_errors=True)
            folder = Path(cleanup.enter_context(temporary))
            self._start_instances(folder, cleanup)
            store = cleanup.enter_context(closing(SQLiteStore(folder / DATABASE_NAME)))
            redraw = cleanup.enter_context(live_display(plain=plain))
            while not self._is_finished():
                clock.sleep(POLL_INTERVAL_S)
                self._poll(store, folder)
                self._send_signal_if_due()
                if redraw is not None:
                    redraw(self._format_display())
            self._record_crashes()
        return self._observed

    def _start_instances(self, folder: Path, cleanup: ExitStack) -> None:
        log = cleanup.enter_context((folder / LOG_NAME).open("ab"))
        for runner in RUNNERS:
            command = [sys.executable, "-c", INSTANCE_PROGRAM, str(folder), str(clock.to_ms(self._report_slot)), runner]
            # With a separate session, Ctrl-C reaches only this process, which then cleans up.
            process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=log, stderr=log, start_new_session=True)  # noqa: S603
            self._processes[runner] = cleanup.enter_context(process)
            cleanup.callback(process.kill)
        started = ", ".join(f"{runner} (pid {process.pid})" for runner, process in self._processes.items())
        self._print_event(f"started {started}", Color.GREEN)

    def _is_finished(self) -> bool:
        report = self._observed.report
        report_ended = report is not None and report.status != "running"
        all_exited = all(process.poll() is not None for process in self._processes.values())
        return report_ended or all_exited or self.elapsed_s >= TIME_LIMIT_S

    def _poll(self, store: Store, folder: Path) -> None:
        report = store.get("report", self._report_slot)
        now = store.now()
        if report is not None:
            for text in run_changes(self._observed.report, report, self._polled_at, now):
                self._print_event(text, Color.GREEN)
        self._polled_at = now
        self._observed.report = report
        self._observed.ticks = store.runs("tick")
        self._observed.log = (folder / LOG_NAME).read_text("utf-8", "replace").splitlines()

    def _send_signal_if_due(self) -> None:
        observed = self._observed
        remaining = FAILOVERS[len(observed.signalled_at) :]
        if not remaining or observed.report is None or observed.report.status != "running":
            return
        failover = remaining[0]
        runner = observed.report.runner
        if observed.not_started or observed.completed_steps < failover.after_steps or runner in observed.signalled_at:
            return
        observed.signalled_at[runner] = self._polled_at
        process = self._processes[runner]
        if failover is TAKEOVER:
            process.kill()
        elif sys.platform != "win32":
            process.terminate()
        elif process.stdin is not None:
            # A Windows process cannot handle SIGTERM. The instance also stops cleanly when its standard input closes.
            process.stdin.close()
        self._print_event(f"sent {failover.signal} to {runner}", Color.RED)

    def _record_crashes(self) -> None:
        for runner, process in self._processes.items():
            if process.poll() is not None and runner not in self._observed.signalled_at:
                last_line = "".join(self._observed.log[-1:])
                self._observed.crashes.append(
                    f"{runner} exited unexpectedly with status {process.returncode} (last log line: {last_line!r})"
                )

    def _print_event(self, text: str, color: Color) -> None:
        prefix = f"{self.elapsed_s:5.1f} s  "
        print_text(prefix + text, color, indent=len(prefix))

    def _format_display(self) -> list[str]:
        observed = self._observed
        ticks = Counter(run.runner for run in observed.ticks)
        states = dict(zip(observed.signalled_at, ("killed", "stopped"), strict=False))
        rows = []
        for runner in RUNNERS:
            cells = {
                "INSTANCE": runner,
                "STATE": states.get(runner, "up"),
                "TICKS": str(ticks[runner]),
                "ACTIVITY": self._describe_activity(runner),
            }
            rows.append(Row(cells))
        state = format_state(observed.report, self._polled_at) if observed.report else "not started yet"
        if observed.report and lease_state(observed.report, self._polled_at) == "live":
            state = f"running (lease {format_duration(lease_left_s(observed.report, self._polled_at))})"
        return ["", *format_table(["INSTANCE", "STATE", "TICKS", "ACTIVITY"], rows), "", f"report: {state}"]

    def _describe_activity(self, runner: str) -> str:
        report = self._observed.report
        if report is None or runner in self._observed.signalled_at:
            return ""
        if runner != report.runner:
            return "backup for report"
        progress = ProgressView(done=self._observed.completed_steps, total=STEPS, text="", at=self._polled_at)
        return f"attempt {report.attempt}  {describe_progress(progress)}"
