"""Count the round trips of an idle instance and of the first page, with whichever leaselib is on the path.

    python benchmarks/harness/round_trips.py URL HANDLER...
    python benchmarks/harness/round_trips.py URL               # Omit the idle instance.
    python benchmarks/harness/round_trips.py URL --failures    # Count those of the Failures page instead.

A round trip is a batch of requests. The result is one line of JSON.
"""

import json
import sys
import time
from collections.abc import Sequence
from contextlib import closing
from typing import Any
from wsgiref.util import setup_testing_defaults

from leaselib import Scheduler, Store, open_store
from leaselib.dashboard import dashboard

WARM_UP_S = 40
"""An instance checks its registrations again with its second report."""
IDLE_MINUTES = 2
REFRESHES = 30


def count_batches(store: Store) -> list[int]:
    """Return a list that gets the size of each batch which any connection of this kind of store executes."""
    sizes: list[int] = []
    with closing(store._open_connection()) as connection:
        connection_class: Any = type(connection)
    execute = connection_class.execute

    def counting_execute(connection: object, requests: Sequence[object], timeout: float) -> object:
        sizes.append(len(requests))
        return execute(connection, requests, timeout)

    connection_class.execute = counting_execute
    return sizes


def count_idle_trips(url: str, handlers: list[str], batches: list[int]) -> float:
    scheduler = Scheduler(url)
    for name in handlers:
        scheduler.handler(name)(lambda user: None)
    with scheduler:
        time.sleep(WARM_UP_S)
        before = len(batches)
        time.sleep(60 * IDLE_MINUTES)
        return (len(batches) - before) / IDLE_MINUTES


def count_first_page_trips(store: Store, batches: list[int]) -> dict[str, float]:
    """Load the first page, and refresh it once a second as a browser does. Average the refreshes."""
    app = dashboard(store, authorize=lambda _environ, action, _job: action == "view")
    statuses = []
    counts = []
    for _ in range(1 + REFRESHES):
        environ = {"PATH_INFO": "/"}
        setup_testing_defaults(environ)
        before = len(batches)
        app(environ, lambda status, _: statuses.append(status))
        counts.append(len(batches) - before)
        time.sleep(1)
    assert set(statuses) == {"200 OK"}, statuses
    return {"first page": counts[0], "refresh of the first page": sum(counts[1:]) / REFRESHES}


def count_failures_trips(store: Store, batches: list[int]) -> int:
    """Load the Failures page with nothing cached."""
    app = dashboard(store, authorize=lambda _environ, action, _job: action == "view")
    environ = {"PATH_INFO": "/failures"}
    setup_testing_defaults(environ)
    statuses = []
    before = len(batches)
    app(environ, lambda status, _: statuses.append(status))
    assert statuses == ["200 OK"], statuses
    return len(batches) - before


def main() -> None:
    url, *handlers = sys.argv[1:]
    with closing(open_store(url)) as store:
        batches = count_batches(store)
        trips: dict[str, float] = {}
        if handlers == ["--failures"]:
            trips["Failures page"] = count_failures_trips(store, batches)
        else:
            trips |= count_first_page_trips(store, batches)
            if handlers:
                trips["minute of an idle instance"] = count_idle_trips(url, handlers, batches)
    print(json.dumps(trips))


if __name__ == "__main__":
    main()
