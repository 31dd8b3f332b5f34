"""Makes the pictures of the dashboard that the pages show, from a real run: `python tests/pictures.py`.

Three instances share some jobs for two minutes. One is killed at its work, another takes that over, and then the
pictures are taken. Needs Chromium, as the tests of the dashboard do. Each instance is this file, run with its name.
"""

from __future__ import annotations

import contextlib
import random
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable
from pathlib import Path
from wsgiref.simple_server import make_server

ROOT = Path(__file__).resolve().parents[1]

from leaselib import Every, RunContext, Scheduler, Store, open_store  # noqa: E402

RUNNERS = ("api-1", "api-2", "worker-1")
PICTURES = ROOT / "leaselib" / "pictures"
SIZES = {"jobs": ("", 690), "job": ("job?name=import+catalogue", 760)}
FILES = 30


def instance(url: str, runner: str) -> None:
    """Runs the jobs."""
    scheduler = Scheduler(url, runner=runner, lease=8, heartbeat=1)

    def takes(shortest: float, longest: float, failing: int = 0) -> object:
        def handler(ctx: RunContext) -> None:
            ctx.sleep(random.uniform(shortest, longest))
            if failing and ctx.slot.second % failing == 0:
                raise ConnectionError("smtp.example.org refused the connection")

        return handler

    def import_catalogue(ctx: RunContext) -> dict[str, int]:
        for number in range(ctx.resume or 0, FILES):
            ctx.progress(number, FILES, f"catalogue-{number:02}.csv")
            ctx.checkpoint(number)
            ctx.sleep(1)
        return {"rows": 48_211}

    scheduler.every(seconds=3, name="send mail")(takes(0.1, 0.6, failing=20))  # type: ignore[type-var]
    scheduler.every(seconds=4, name="refresh prices")(takes(0.3, 1.2))  # type: ignore[type-var]
    scheduler.every(seconds=5, name="sync stock")(takes(0.2, 0.4))  # type: ignore[type-var]
    scheduler.every(minutes=1, name="import catalogue")(import_catalogue)
    scheduler.cron("0 6 * * mon-fri", tz="Europe/Paris", name="daily report")(takes(1, 2))  # type: ignore[type-var]
    scheduler.cron("*/15 * * * *", name="forget sessions")(takes(0.1, 0.2))  # type: ignore[type-var]
    scheduler.run_forever()


def play(store: Store, children: dict[str, subprocess.Popen[bytes]]) -> None:
    """Until there is something to see."""
    from tests.support.waiting import until

    def at_work(attempt: int, step: int) -> str | None:
        runs = [run for run in store.unfinished(["import catalogue"]) if run.attempt == attempt]
        return runs[0].runner if runs and step <= (runs[0].checkpoint or 0) < step + 5 else None

    until(lambda: len(store.runs("send mail")) > 24, "jobs that run", 120)
    store.pause("forget sessions", why="the database is being moved", by="ann")
    store.reschedule("sync stock", Every(seconds=6), why="less load during the sale", by="bob")
    children[until(lambda: at_work(1, 9), "an import at work", 180)].kill()
    until(lambda: at_work(2, 18), "its takeover, at work", 60)


def photograph(address: str, stage: Callable[[], None]) -> None:
    """Each page, light and dark. The browser is ready before `stage` is called, as its scene lasts seconds."""
    from playwright.sync_api import sync_playwright

    from tests.system.test_dashboard_browser import chromium

    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=chromium(), args=["--disable-quic", "--disable-gpu"])
        page = browser.new_page()
        page.goto(address)
        stage()
        for name, (part, high) in SIZES.items():
            page.set_viewport_size({"width": 1200, "height": high})
            page.goto(address + part)
            for scheme in ("light", "dark"):
                page.emulate_media(color_scheme=scheme)
                page.screenshot(path=PICTURES / f"{name}-{scheme}.png", full_page=True)
        browser.close()


def main() -> None:
    from leaselib.dashboard import dashboard
    from tests.support.ports import free_port
    from tests.system.test_dashboard_browser import Quiet, Server

    PICTURES.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as ending:
        url = f"sqlite:///{folder}/jobs.db"
        store = ending.enter_context(contextlib.closing(open_store(url)))
        children = {}
        for runner in RUNNERS:
            children[runner] = child = subprocess.Popen([sys.executable, __file__, url, runner])
            ending.callback(child.wait)
            ending.callback(child.terminate)
        app = dashboard(url, authorize=lambda environ, act, job: "ann")
        with make_server("127.0.0.1", free_port(), app, Server, Quiet) as server:
            threading.Thread(target=server.serve_forever, daemon=True).start()
            photograph(f"http://127.0.0.1:{server.server_port}/", lambda: play(store, children))
            server.shutdown()
    print(*sorted(str(path.relative_to(ROOT)) for path in PICTURES.iterdir()), sep="\n")


if __name__ == "__main__":
    if len(sys.argv) > 2:
        instance(*sys.argv[1:])
    else:
        main()
