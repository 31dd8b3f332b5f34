"""A snapshot of the SQLite tables. Other releases share the file and depend on column names and order."""

import sqlite3
from contextlib import closing

from leaselib import SQLiteStore
from leaselib._leases import requests
from leaselib._leases.requests import Finish
from leaselib._util.clock import from_ms, to_ms
from tests.support.stores.store_registry import ManualClock

NOW_MS = 1_800_000_000_000
INDEX_NAMES = ("all", "code", "failed", "paused", "overdue", "due", "requested", "expires", "lost")
INDEXES = [f"index_{name}" for name in INDEX_NAMES]


def test_stored_rows(tmp_path):
    clock = ManualClock(NOW_MS)
    slot = from_ms(NOW_MS - 1)
    with closing(SQLiteStore(tmp_path / "leases.db", "shop", clock=clock)) as store:
        epoch = store.claim("job", slot, "t1", "first").epoch
        clock.advance(1)
        store.release("job", slot, "t1")
        clock.advance(1)
        store.claim("job", slot, "t2", "second", takeover_of=1)
        clock.advance(1)
        store.send_request(Finish("job", to_ms(slot), "t2", status="failed", error="error", payload="{}"), 10)
        store.send_request(requests.PutEntry(kind="kind", name="name", text="text"), 10)

    expected = {
        "leaselib_meta": {"only_row": 1, "schema_version": 1, "epoch": epoch},
        "leaselib_jobs": {
            "id": 1,
            "namespace": "shop",
            "name": "job",
            "fence": NOW_MS + 2000,
            "floor_ms": None,
            "ended": 1,
            "notes": f'{{"keep": 60000, "failed": true, "failures": [{NOW_MS - 1}]}}',
            "handler": None,
            **dict.fromkeys(INDEXES),
            "index_all": 0,
            "index_code": 0,
            "index_failed": 0,
        },
        "leaselib_runs": {
            "job_id": 1,
            "slot_ms": NOW_MS - 1,
            "status": "failed",
            "attempt": 2,
            "handovers": 1,
            "token": "t2",
            "runner": "second",
            "fence": NOW_MS + 2000,
            "lease_ms": 30_000,
            "lease_end_ms": NOW_MS + 32_000,
            "released": 0,
            "reason": "hand-over",
            "started_ms": NOW_MS + 2000,
            "ended_ms": NOW_MS + 3000,
            "error": "error",
            "checkpoint": "{}",
            "past": f'[[1, "first", {NOW_MS}, {NOW_MS + 1000}, "handed-over"]]',
        },
        "leaselib_board": {"namespace": "shop", "kind": "kind", "name": "name", "at_ms": NOW_MS + 3000, "text": "text"},
    }
    other_objects = [
        "leaselib_runs_running",
        "leaselib_run_inputs",
        "leaselib_delete_run_input",
    ]
    other_objects += [f"leaselib_{index}" for index in INDEXES]
    with closing(sqlite3.connect(store.path)) as db:
        db.row_factory = sqlite3.Row
        names = {name for (name,) in db.execute("SELECT name FROM sqlite_master WHERE name LIKE 'leaselib%'")}
        assert names == {*expected, *other_objects}
        for table, columns in expected.items():
            (row,) = db.execute(f"SELECT * FROM {table}")
            assert list(dict(row).items()) == list(columns.items())
