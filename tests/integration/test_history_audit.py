"""The audit records every decision of a real store, and the checkers report direct changes to its data."""

import contextlib
import dataclasses
import hashlib
import secrets
import sqlite3
from collections.abc import Callable, Iterator
from datetime import datetime, timedelta
from pathlib import Path

import pytest

import leaselib
from leaselib._leases.records import first_attempt
from leaselib._leases.requests import Heartbeat
from leaselib._leases.rules.runs import close_dead_run
from leaselib._util.clock import to_ms
from leaselib.stores.redis import _script
from tests.support.history import History, JobProfile, audit, check
from tests.support.stores.sql_stores import claim_request
from tests.support.waiting import until

pytestmark = pytest.mark.slow

JOB = "job"
PROFILE = JobProfile(overlap="skip", max_attempts=3, fewest_attempts=3, keep_ms=0, history_size=0, max_late_ms=300_000)


class Audited:
    """An audited store, with methods that change its data directly."""

    def __init__(self, url: str, runs: str, execute: Callable[[str], object]) -> None:
        self.store = leaselib.open_store(url)
        self.store.ping()  # Creates the SQLite tables.
        found = audit.attach(url)
        assert found is not None
        self.audit = found
        self._runs = runs
        self._execute = execute
        self.first = self.store.now() - timedelta(seconds=200)

    def slot(self, number: int = 0) -> datetime:
        return self.first + timedelta(seconds=number)

    def claim(self, number: int = 0, *, lease: float = 30, **options: object) -> str:
        """Win a run and return its token."""
        token = secrets.token_hex(8)
        arguments: dict[str, object] = {"max_late": 300, **options}
        response = self.store.claim(JOB, self.slot(number), token, "r", lease=lease, **arguments)
        assert response.outcome == "won"
        return token

    def change(self, assignments: str) -> None:
        """Apply SQL assignments to the only run."""
        self._execute(f"UPDATE {self._runs} SET {assignments}")

    def copy(self, shift_ms: int, changes: str = "") -> None:
        """Insert a copy of the only run with a shifted slot, a new token and a higher fence."""
        columns = (*(("job_id",) if "leaselib_runs" in self._runs else ("namespace", "job")), *audit.COLUMNS)
        values = {name: name for name in columns}
        values |= {"slot_ms": f"slot_ms + {shift_ms}", "token": "'copy'", "fence": "fence + 1"}
        values |= dict(part.split(" = ", 1) for part in changes.split("; ") if part)
        chosen = ", ".join(values[name] for name in columns)
        self._execute(f"INSERT INTO {self._runs} ({', '.join(columns)}) SELECT {chosen} FROM {self._runs}")

    def replace_text(self, old: str, new: str) -> None:
        """Replace text in the only run record in Redis."""
        self._execute(
            f"""local key = 'leaselib:{{default:{JOB}}}:runs'
            for _, field in ipairs(redis.call('HKEYS', key)) do
              if string.match(field, '^%d+$') then
                local changed = string.gsub(redis.call('HGET', key, field), '{old}', '{new}')
                redis.call('HSET', key, field, changed)
              end
            end"""
        )

    def remove(self) -> None:
        self._execute(f"DELETE FROM {self._runs}")

    def history(self) -> History:
        return History(audit.decisions(self.audit.changes(), {JOB: PROFILE}))


@pytest.fixture(scope="module")
def postgres_url() -> Iterator[str]:
    from tests.support.servers.postgres_servers import postgres_server

    with postgres_server() as server:
        yield server.url()


@pytest.fixture(params=["sqlite", pytest.param("postgres", marks=pytest.mark.system)])
def audited(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Audited]:
    if request.param == "sqlite":
        path = tmp_path / "leases.db"

        def execute(statement: str) -> None:
            with contextlib.closing(sqlite3.connect(path, isolation_level=None)) as database:
                database.execute(statement)

        audited = Audited(f"sqlite:///{path}", "leaselib_runs", execute)
    else:
        audited = _on_postgres(request.getfixturevalue("postgres_url"))
    yield audited
    audited.store.close()


def _on_postgres(url: str) -> Audited:
    import psycopg

    with contextlib.closing(leaselib.open_store(url)) as store:
        store.create_schema()

    def execute(statement: str) -> None:
        with psycopg.connect(url, autocommit=True) as connection:
            connection.execute(statement.encode())

    execute("DROP SCHEMA IF EXISTS audit CASCADE")
    execute("TRUNCATE leaselib.runs, leaselib.jobs")
    return Audited(url, "leaselib.runs", execute)


@pytest.fixture
def audited_redis(monkeypatch: pytest.MonkeyPatch) -> Iterator[Audited]:
    import redis

    from tests.support.servers.redis_servers import RedisServer

    text = audit.RedisAudit.script.encode() + _script.text_and_digest()[0]
    digest = hashlib.sha1(text, usedforsecurity=False).hexdigest().encode()
    monkeypatch.setattr(_script, "text_and_digest", lambda: (text, digest))
    with RedisServer() as server, contextlib.closing(redis.Redis.from_url(server.url())) as client:
        audited = Audited(server.url(), "", lambda lua: client.eval(audit.RedisAudit.script + lua, 0))
        yield audited
        audited.store.close()


def test_sql_decisions_are_recorded_in_order(audited: Audited) -> None:
    assert_decisions_are_recorded(audited)


@pytest.mark.system
def test_redis_decisions_are_recorded_in_order(audited_redis: Audited) -> None:
    assert_decisions_are_recorded(audited_redis)


@pytest.mark.system
def test_direct_change_in_redis_is_reported(audited_redis: Audited) -> None:
    audited = audited_redis
    token = audited.claim()
    assert check(audited.history()) == []
    audited.replace_text('"fence":', '"fence":1,"was":')
    assert {violation.id for violation in check(audited.history())} == {"S20"}
    audited.replace_text('"fence":1,"was":', '"fence":')
    assert audited.store.finish(JOB, audited.slot(), token, "success")
    before = check(audited.history())
    audited.replace_text("success", "failed")
    assert "S6" in {violation.id for violation in check(audited.history())[len(before) :]}


def assert_decisions_are_recorded(audited: Audited) -> None:
    """Cause each kind of decision and assert that the audit recorded it."""
    store = audited.store
    first = audited.claim(0)
    assert store.heartbeat(JOB, audited.slot(0), first, 30, "1")
    assert store.release(JOB, audited.slot(0), first, "2")
    second = audited.claim(0, lease=0.01, takeover_of=1)
    assert not store.heartbeat(JOB, audited.slot(0), first, 30)
    third = _until_won(audited, 0, lease=0.01, takeover_of=2)
    newer = _until_won(audited, 100)
    assert not store.finish(JOB, audited.slot(0), third, "success")
    assert store.finish(JOB, audited.slot(100), newer, "failed", "why")
    assert store.finish(JOB, audited.slot(100), newer, "failed", "why")
    last = audited.claim(190, max_late=20, keep=0, history_size=0)
    assert store.finish(JOB, audited.slot(190), last, "success")
    assert store.purge(JOB) == 1
    history = audited.history()
    assert check(history) == []
    ops = [entry.op for entry in history.decisions]
    assert " ".join(ops) == "claim heartbeat release claim claim claim finish claim finish purge"
    tokens = [entry.token for entry in history.decisions[:-1]]
    assert tokens == [first, first, first, second, third, newer, newer, last, last]
    replaced = history.decisions[5]
    trimmed = history.decisions[7]
    assert [run.status for run in replaced.puts] == ["running", "interrupted"]
    assert [len(entry.drops) for entry in (trimmed, history.decisions[-1])] == [2, 1]
    stored = [entry.puts[0].checkpoint for entry in history.decisions[:5]]
    assert stored == [None, "1", "2", "2", "2"]


def _until_won(audited: Audited, number: int, **claim: object) -> str:
    """Repeat a claim until the short lease that blocks it has expired."""
    for _ in range(500):
        token = secrets.token_hex(8)
        arguments: dict[str, object] = {"lease": 30, "max_late": 300, **claim}
        if audited.store.claim(JOB, audited.slot(number), token, "r", **arguments).outcome == "won":
            return token
    pytest.fail("The lease did not expire.")


def _won(audited: Audited) -> None:
    audited.claim()


def _ended(audited: Audited) -> None:
    assert audited.store.finish(JOB, audited.slot(), audited.claim(), "success")


def _released(audited: Audited) -> None:
    assert audited.store.release(JOB, audited.slot(), audited.claim(), "1")


def _removed_and_won(audited: Audited) -> None:
    audited.remove()
    audited.claim()


NEXT_ATTEMPT = "token = 'else', attempt = attempt + 1, fence = fence + 1"
DIRECT_CHANGES: dict[str, tuple[str, Callable[[Audited], None], Callable[[Audited], None]]] = {
    "another run is live": ("S1", _won, lambda audited: audited.copy(1)),
    "the token changes": ("S2", _won, lambda audited: audited.change("token = 'else'")),
    "an attempt number is skipped": (
        "S2",
        _released,
        lambda audited: audited.change(NEXT_ATTEMPT.replace("attempt + 1", "3")),
    ),
    "a run is taken over before its lease ends": ("S3", _won, lambda audited: audited.change(NEXT_ATTEMPT)),
    "a release is undone": ("S5", _released, lambda audited: audited.change("released = NOT released")),
    "an ended run changes status": ("S6", _ended, lambda audited: audited.change("status = 'failed'")),
    "an ended run runs again": ("S6", _ended, lambda audited: audited.change("status = 'running', ended_ms = NULL")),
    "an older slot starts": (
        "S7",
        _ended,
        lambda audited: audited.copy(-1, "status = 'running'; ended_ms = NULL; started_ms = started_ms + 1"),
    ),
    "a removed slot starts again": ("S9", _ended, _removed_and_won),
    "a run starts an hour early": (
        "S12",
        _ended,
        lambda audited: audited.copy(3_800_000, "status = 'running'; ended_ms = NULL"),
    ),
    "a run is interrupted with attempts left": (
        "S13",
        _released,
        lambda audited: audited.change("status = 'interrupted', ended_ms = lease_end_ms"),
    ),
    "a fence is lowered": ("S20", _won, lambda audited: audited.change("fence = fence - 1")),
    "an attempt begins with another checkpoint": (
        "S21",
        _released,
        lambda audited: audited.change(f"{NEXT_ATTEMPT}, checkpoint = '2'"),
    ),
}


@pytest.mark.parametrize("name", DIRECT_CHANGES)
def test_direct_change_in_sql_is_reported(audited: Audited, name: str) -> None:
    invariant, before, change = DIRECT_CHANGES[name]
    before(audited)
    assert check(audited.history()) == []
    change(audited)
    found = check(audited.history())
    assert invariant in {violation.id for violation in found}, found


@pytest.mark.parametrize(
    ("overlap", "now_ms", "is_reported"),
    [("skip", 700_000, False), ("allow", 700_000, True), ("skip", 1_000_100, True)],
)
def test_older_slot_may_close_a_dead_run_only_with_skip_and_a_clock_set_back(overlap, now_ms, is_reported):
    newer = first_attempt(claim_request(JOB, 1_000_000, "newer"), 1_000_000, fence=1_000_000)
    released = newer._replace(released=True, handovers=1, lease_end_ms=now_ms)
    older = first_attempt(claim_request(JOB, 700_000, "older"), now_ms, fence=1_000_100)
    writes = [(1, newer), (2, released), (3, older), (3, close_dead_run(released, now_ms, "superseded"))]
    changes = [audit.Change(transaction, JOB, run.slot_ms, run) for transaction, run in writes]
    profile = dataclasses.replace(audit.UNKNOWN_PROFILE, overlap=overlap)
    found = check(History(audit.decisions(changes, {JOB: profile})))
    assert ("S13" in {violation.id for violation in found}) == is_reported, found


def test_batch_may_start_an_older_slot_and_close_a_run_without_attempts(audited: Audited) -> None:
    """These are two decisions at one time. Instances send such a batch after the store's clock has been set back."""
    options = {"overlap": "allow", "max_attempts": 3, "max_late_ms": 300_000}
    for takeover_of in (None, 1, 2):
        token = audited.claim(5, overlap="allow", takeover_of=takeover_of)
        audited.store.send_request(Heartbeat(JOB, to_ms(audited.slot(5)), token, lease_ms=1))
        until(lambda: audited.store.get(JOB, audited.slot(5)).lease_end < audited.store.now())
    batch = [
        claim_request(JOB, to_ms(audited.slot(0)), "older", **options),
        claim_request(JOB, to_ms(audited.slot(5)), "fourth", takeover_of=3, **options),
    ]
    assert [response.outcome for response in audited.store.send_requests(batch)] == ["won", "interrupted"]
    profile = dataclasses.replace(PROFILE, overlap="allow")
    assert check(History(audit.decisions(audited.audit.changes(), {JOB: profile}))) == []
