"""Files that are deleted, replaced, full or inaccessible."""

import os
import signal
import sqlite3
import tempfile
import threading
from pathlib import Path

import pytest

from leaselib import SQLiteStore, StoreError
from tests.integration.sqlite.sqlite_files import (
    UNLIMITED_LATENESS_S,
    check_integrity,
    child,
    claim,
    forked,
    pooled_file,
    receive,
    slot,
)
from tests.support.stores.store_registry import ManualClock
from tests.support.waiting import until

pytestmark = pytest.mark.system


def _peer(pipe, path):
    """Send each requested claim and reply with its outcome and epoch."""
    store = SQLiteStore(path)
    while True:
        try:
            job, at, token = pipe.recv()
        except EOFError:
            break
        found = store.claim(job, at, token, "peer", max_late=UNLIMITED_LATENESS_S)
        pipe.send((found.outcome, found.epoch))
    store.close()


def delete_all(path):
    for found in path.parent.glob("leases.db*"):
        found.unlink()


def delete_main_file(path):
    path.unlink()


def move_database_away(path):
    path.rename(path.parent / "moved.db")


def replace_database(path):
    other = SQLiteStore(path.parent / "other.db", synchronous="NORMAL")
    for n in range(300):
        claim(other, "replacement_runs", slot(n), f"{n}", overlap="allow")
    other.close()
    os.replace(path.parent / "other.db", path)


@pytest.mark.parametrize("change", [delete_all, delete_main_file, move_database_away, replace_database])
@pytest.mark.slow
def test_all_processes_switch_to_the_new_file_after_a_replacement(store, path, change):
    with child(_peer, str(path)) as (pipe, _):
        for n in range(200):  # Fill the -wal file with many pages.
            claim(store, "mine", slot(n), f"{n}", overlap="allow")
        pipe.send(("before", slot(0), "peer"))
        before, epoch = receive(pipe)
        assert (before, epoch) == ("won", store.ping().epoch)

        change(path)
        pong = store.ping()
        assert pong.epoch != epoch
        assert store.get("before", slot(0)) is None
        assert claim(store, "job", slot(1), "mine") == "won"
        pipe.send(("job", slot(1), "peer"))
        assert receive(pipe) == ("running", pong.epoch)
        pipe.send(("job2", slot(1), "peer"))
        assert receive(pipe) == ("won", pong.epoch)
        assert claim(store, "job2", slot(1), "mine") == "running"
        replacement_runs = len(store.runs("replacement_runs", 1000))
    store.close()
    check_integrity(path)
    assert replacement_runs == (300 if change is replace_database else 0)
    if change is move_database_away:
        moved = SQLiteStore(path.parent / "moved.db")
        assert len(moved.runs("mine", 1000)) == 200
        moved.close()


@pytest.mark.slow
def test_waiting_claim_goes_to_the_replacement_file(store, path):
    epoch = store.ping().epoch
    blocker = sqlite3.connect(path, isolation_level=None)
    blocker.execute("BEGIN IMMEDIATE")
    found = []
    waiting = threading.Thread(
        target=lambda: found.append(
            store.claim("job", slot(0), "token", "runner", max_late=UNLIMITED_LATENESS_S, timeout=30)
        )
    )
    waiting.start()
    until(store._write_gate.lock.locked, "the claim to wait")
    replace_database(path)
    blocker.execute("ROLLBACK")
    blocker.close()
    waiting.join()
    assert found[0].outcome == "won"
    assert found[0].epoch != epoch
    assert store.get("job", slot(0)) is not None


def test_store_recovers_when_its_directory_returns(tmp_path):
    folder = tmp_path / "data"
    folder.mkdir()
    store = SQLiteStore(folder / "leases.db")
    epoch = store.ping().epoch
    folder.rename(tmp_path / "away")
    for _ in range(2):
        with pytest.raises(StoreError, match="No such file or directory") as caught:
            store.ping()
        assert not caught.value.transient
    (tmp_path / "away").rename(folder)
    assert store.ping().epoch == epoch
    store.close()


def fill_up(store):
    """Claim runs until the store is full, and return the error."""
    for n in range(20_000):
        try:
            claim(store, "job", slot(n), f"{n:0>199}", overlap="allow")
        except StoreError as error:
            return error
    raise AssertionError("the store never filled up")


@pytest.mark.slow
def test_full_database_is_transient_and_keeps_the_connection(store):
    store.ping()
    connection = pooled_file(store)
    connection.db.execute("PRAGMA max_page_count = 60")
    error = fill_up(store)
    assert error.transient
    assert "full" in str(error)
    assert store.heartbeat("job", slot(0), "0" * 199, 30)
    connection.db.execute("PRAGMA max_page_count = 100000")
    assert claim(store, "job", slot(20_000), "token", overlap="allow") == "won"
    assert pooled_file(store) is connection


def test_probe_writes_to_disk_without_changing_the_epoch(store, path):
    epoch = store.ping().epoch
    log = Path(f"{path}-wal")
    before = log.stat().st_mtime_ns, log.stat().st_size
    assert store.probe().epoch == epoch
    assert (log.stat().st_mtime_ns, log.stat().st_size) != before
    assert store.ping().epoch == epoch


def _limited_file_size(folder):
    import resource

    signal.signal(signal.SIGXFSZ, signal.SIG_IGN)
    hard = resource.getrlimit(resource.RLIMIT_FSIZE)[1]
    store = SQLiteStore(folder / "limited.db")
    resource.setrlimit(resource.RLIMIT_FSIZE, (300_000, hard))
    error = fill_up(store)
    assert error.transient, error
    resource.setrlimit(resource.RLIMIT_FSIZE, (hard, hard))
    assert claim(store, "other", slot(1), "token") == "won"
    return "recovered"


def test_file_size_limit_is_transient(tmp_path):
    assert forked(lambda: _limited_file_size(tmp_path)) == "recovered"


def _claim_unprivileged(pipe, folder):
    """Try to claim a run in each file as an unprivileged user."""
    warm = SQLiteStore(Path(folder) / "warm.db")
    warm.ping()
    warm.close()
    if os.getuid() == 0:
        os.setgroups([])
        os.setgid(65534)
        os.setuid(65534)
    for name in ("readonly/leases.db", "locked/leases.db", "locked/new.db", "hidden/leases.db"):
        store = SQLiteStore(Path(folder) / name)
        try:
            pipe.send((name, claim(store, "job", slot(0), "token"), True))
        except StoreError as error:
            pipe.send((name, str(error), error.transient))
        store.close()


@pytest.fixture
def folder():
    """A temporary folder whose parents, unlike those of tmp_path, other users can enter."""
    with tempfile.TemporaryDirectory() as name:
        yield Path(name)


@pytest.mark.slow
def test_missing_permissions_are_reported_with_advice(folder):
    folder.chmod(0o755)
    for name in ("readonly", "locked", "hidden"):
        (folder / name).mkdir()
        created = SQLiteStore(folder / name / "leases.db")
        created.ping()
        created.close()
        (folder / name / "leases.db").chmod(0o444 if name == "readonly" else 0o666)
    (folder / "readonly").chmod(0o777)
    (folder / "locked").chmod(0o555)
    (folder / "hidden").chmod(0)
    try:
        with child(_claim_unprivileged, str(folder)) as (pipe, _):
            result = {name: (text, transient) for name, text, transient in (receive(pipe) for _ in range(4))}
    finally:
        for name in ("readonly", "locked", "hidden"):
            (folder / name).chmod(0o755)
    assert {name: transient for name, (_, transient) in result.items()} == dict.fromkeys(result, False), result
    assert all("that this user can read and write, in an existing" in text for text, _ in result.values()), result


@pytest.mark.slow
def test_history_and_file_size_are_bounded(path):

    clock = ManualClock()
    store = SQLiteStore(path, synchronous="NORMAL", clock=clock)
    sizes = []
    for n in range(2_000):
        at = clock.now()
        won = store.claim("job", at, f"{n}", "runner", history_size=10, max_late=0)
        assert won.outcome == "won"
        assert store.finish("job", at, f"{n}", "success", "x" * 200)
        clock.advance(10)
        if n % 500 == 499:
            store.close()
            sizes.append(path.stat().st_size)
    assert len(store.runs("job", 10**6)) <= 20
    assert sizes[-1] == sizes[1]
    assert len(store._request_pool.idle) == 1
    store.close()
