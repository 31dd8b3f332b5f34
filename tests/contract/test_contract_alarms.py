"""What the search for overdue jobs needs of every store: one instance alone learns that nobody has told a slot yet."""

from __future__ import annotations

import json
from collections.abc import Callable

from leaselib._model.requests import PutEntry
from leaselib._monitoring.overdue import find_overdue
from leaselib._util.clock import to_ms
from tests.contract.bench import Bench


def test_an_overdue_slot_is_found_by_one_alone(bench: Bench) -> None:
    now_ms = to_ms(bench.store.now())
    jobs = json.dumps({"job": {"schedule": "every 1 h"}, "schönes 'job'": {"schedule": "every 1 h"}})
    card = json.dumps({"version": "1", "workers": 1, "since": now_ms, "jobs": "digest"})
    bench.store.send_requests([PutEntry("code", "digest", jobs), PutEntry("instances", "died", card)], 10)
    bench.clock.advance(7200)
    found: list[list[str]] = []

    def look(go_on: Callable[[], bool]) -> bool:
        found.append([overdue.job for overdue in find_overdue(bench.store, go_on)])
        return True

    look(lambda: bool(found) or look(lambda: True))  # the second looks while the first is about to tell
    look(lambda: True)
    assert found == [["job", "schönes 'job'"], [], []]
