"""Let jobs fail together behind a proxy, and time their alerts. As a program, this file is the instance."""

import json
import logging
import queue
import sys
import threading
import time

from harness.common import PROJECT, proxied
from leaselib import Scheduler

TIMEOUT_S = 400


def wait_for_alert_thread() -> None:
    """Wait until the instance has no more work on alerts."""
    for thread in threading.enumerate():
        if thread.name == "leaselib-alerts":
            thread.join(TIMEOUT_S)


def time_alerts(url: str, reply_s: float, jobs: int) -> dict[str, float]:
    """Return the seconds from the first failure to the first alert, the last alert and the end of the bookkeeping."""
    failures: queue.Queue[float] = queue.Queue()
    alerts: queue.Queue[float] = queue.Queue()
    together = threading.Barrier(jobs + 1)

    def report() -> None:
        together.wait(TIMEOUT_S)
        raise ValueError("The report is broken.")

    with proxied(url) as (proxy, slow_url):
        scheduler = Scheduler(slow_url, max_workers=jobs)
        for number in range(jobs):
            scheduler.cron("0 3 29 2 *", name=f"report-{number}", run_on_start=True)(report)
        scheduler.on("failed")(lambda _: failures.put(time.monotonic()))
        scheduler.on_problem(lambda _subject, _text: alerts.put(time.monotonic()))
        with scheduler:
            time.sleep(5)  # The jobs start while the store is quick.
            proxy.requests.delay = proxy.answers.delay = reply_s / 2
            together.wait(TIMEOUT_S)
            failed_s = failures.get(timeout=TIMEOUT_S)
            delays_s = [alerts.get(timeout=TIMEOUT_S) - failed_s for _ in range(jobs)]
            wait_for_alert_thread()
            end_s = time.monotonic() - failed_s
            proxy.requests.delay = proxy.answers.delay = 0
    return {"first": delays_s[0], "last": delays_s[-1], "end": end_s}


if __name__ == "__main__":
    logging.disable()
    sys.path.append(str(PROJECT))  # For the proxy.
    print(json.dumps(time_alerts(sys.argv[1], float(sys.argv[2]), int(sys.argv[3]))))
