"""Regenerate the documentation's screenshots: `python -m tests.integration.dashboard.screenshots`.

Three real instances run for about two minutes. One is killed during an import, and the screenshots show the takeover.
"""

import random
import subprocess
import sys
import tempfile
from contextlib import ExitStack, closing
from datetime import UTC, datetime, timedelta

from leaselib import (
    At,
    Cron,
    Every,
    Scheduler,
    open_store,
)
from tests.support.operators.browser import launch_browser, serve_dashboard
from tests.support.operators.dashboard import allow_all
from tests.support.programs import PROJECT_ROOT
from tests.support.waiting import until

RUNNERS = ("api-1", "api-2", "worker-1")
IMAGES = PROJECT_ROOT / "leaselib" / "docs" / "images"
ROUTES = {"jobs": "", "job": "job?name=import+catalog"}
FILE_COUNT = 30


def simulated_work(min_s, max_s):
    return lambda ctx: ctx.sleep(random.uniform(min_s, max_s))


def send_mail(ctx):
    ctx.sleep(random.uniform(0.1, 0.6))
    if ctx.slot.second == 0:
        raise ConnectionError("smtp.example.org refused the connection")


def import_catalog(ctx):
    for number in range(ctx.resume or 0, FILE_COUNT):
        ctx.progress(number, FILE_COUNT, f"catalog-{number:02}.csv")
        ctx.checkpoint(number)
        ctx.sleep(1)
    return {"rows": 48_211}


def send_invoices():
    raise KeyError("amount")


def send_receipt(order):
    if order % 50 == 0:
        raise ValueError(f"order {order} has no email address")
    if order % 9 == 0:
        raise TimeoutError(f"the mail server did not respond within {order % 7 + 10} s")


def run_instance(url, runner):
    import_catalog.__module__ = "shop.jobs"  # The job's page shows the function's name.
    scheduler = Scheduler(url, runner=runner, lease=8, heartbeat=1)
    scheduler.add(send_mail, Every(seconds=3), name="send mail")
    scheduler.add(simulated_work(0.3, 1.2), Every(seconds=4), name="refresh prices")
    scheduler.add(simulated_work(0.2, 0.4), Every(seconds=5), name="sync stock")
    scheduler.add(import_catalog, Every(minutes=1), name="import catalog")
    scheduler.add(simulated_work(1, 2), Cron("0 6 * * mon-fri", "Europe/Paris"), name="daily report")
    scheduler.add(simulated_work(0.1, 0.2), Cron("*/15 * * * *"), name="expire sessions")
    scheduler.add(send_invoices, Cron("0 2 * * *"), name="send invoices", catch_up="1d")
    scheduler.handler("receipt")(send_receipt)
    scheduler.handler("digest")(simulated_work(0.1, 0.2))
    scheduler.run_forever()


def wait_for_import(store, *, attempt, files):
    """Wait until an attempt of the import is at one of the given file numbers, and return its run."""

    def matching_runs():
        return [
            run for run in store.unfinished(["import catalog"]) if run.attempt == attempt and run.checkpoint in files
        ]

    return until(matching_runs, f"attempt {attempt} of the import", 180)[0]


def stage_takeover(store, processes):
    for order in range(4100, 4200):
        store.put_job(f"receipt:{order}", "receipt", At(store.now()), kwargs={"order": order})
    for order in range(4200, 4212):
        store.put_job(f"receipt:{order}", "receipt", At(store.now() + timedelta(hours=2)), kwargs={"order": order})
    store.put_jobs((f"digest:{user}", "digest", Cron("0 9 * * mon")) for user in range(300))
    until(lambda: len(store.runs("send mail")) > 24, "enough history for a chart", 120)
    store.pause("expire sessions", reason="database migration", actor="ann")
    store.reschedule("sync stock", Every(seconds=6), reason="reduce load during the sale", actor="bob")
    run = wait_for_import(store, attempt=1, files=range(9, 14))
    processes[run.runner].kill()
    wait_for_import(store, attempt=2, files=range(18, 23))


def open_tabs(browser):
    """Return a tab for each route. Their timers stand still, so a page stays as it was loaded."""
    context = browser.new_context(viewport={"width": 1200, "height": 690})
    context.clock.pause_at(datetime.now(UTC) + timedelta(minutes=1))
    return {name: context.new_page() for name in ROUTES}


def take_screenshots(tabs, url):
    for name, page in tabs.items():  # Load all pages first, because a screenshot can outlast the takeover.
        page.goto(url + ROUTES[name], wait_until="commit")
    for name, page in tabs.items():
        page.wait_for_load_state()
        for color_scheme in ("light", "dark"):
            page.emulate_media(color_scheme=color_scheme)
            path = IMAGES / f"{name}-{color_scheme}.png"
            page.screenshot(path=path, full_page=True)
            print(path)


def main():
    with tempfile.TemporaryDirectory() as folder, ExitStack() as cleanup:
        store_url = f"sqlite:///{folder}/jobs.db"
        processes = {}
        for runner in RUNNERS:
            process = subprocess.Popen([sys.executable, "-m", __spec__.name, store_url, runner])
            processes[runner] = cleanup.enter_context(process)
            cleanup.callback(process.terminate)
        store = cleanup.enter_context(closing(open_store(store_url)))
        url = cleanup.enter_context(serve_dashboard(store, allow_all))
        # Start the browser first, because the takeover is visible for only a few seconds.
        tabs = open_tabs(cleanup.enter_context(launch_browser()))
        stage_takeover(store, processes)
        take_screenshots(tabs, url)


if __name__ == "__main__":
    if len(sys.argv) > 1:
        run_instance(*sys.argv[1:])
    else:
        main()
