"""PostgresStore on a healthy server: trips and what holds them up, odd records, pgbouncer, forks, major versions."""

from __future__ import annotations

import os
import socket
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from datetime import timedelta
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import psycopg
import pytest

from leaselib._model.records import ClaimRequest
from leaselib._model.requests import Finish, GetJobStates, GetRun, Heartbeat, ListRuns, Ping, Release, Request
from leaselib._util.clock import to_ms
from leaselib.errors import StoreError
from leaselib.stores.postgres import PostgresStore
from tests.support.postgres_servers import (
    PostgresServer,
    majors,
    need_binaries,
    pgbouncer,
    place,
    postgres_server,
    session_url,
)
from tests.support.proxy import Proxy
from tests.support.waiting import until

pytestmark = pytest.mark.system


@pytest.fixture
def url(tmp_path: Path) -> Iterator[str]:
    """A server's URL, with a schema of the test's own."""
    with place(tmp_path) as own:
        yield own


@pytest.fixture
def store(url: str) -> Iterator[PostgresStore]:
    """A store whose schema exists."""
    with closing(PostgresStore(url)) as own:
        own.create_schema()
        yield own


def admin() -> psycopg.Connection[Any]:
    """Another session on the same server, with a transaction open from its first statement on."""
    return psycopg.connect(session_url())


def claim(job: str, slot_ms: int, token: str, **options: Any) -> ClaimRequest:
    """A claim as an instance sends it."""
    usual = ClaimRequest(job, slot_ms, token, "r", 30_000, 3, "skip", 60_000, 60_000, 100, "scheduled", None)
    return usual._replace(**options)


def outcomes(answers: list[Any]) -> list[Any]:
    """What became of each call, in a word."""
    return [getattr(a, "outcome", ("held", a.job) if isinstance(a, StoreError) else a) for a in answers]


# ---- trips -----------------------------------------------------------------------------------------------------------


def test_a_trip_carries_calls_of_every_kind_in_one_round_trip(store: PostgresStore, url: str) -> None:
    """Those of one job in their order; counted by a proxy: one piece to the server, one back."""
    slot = to_ms(store.now()) // 1000 * 1000
    port = urlsplit(session_url()).port
    assert port is not None
    counts = [0, 0]
    with Proxy(("127.0.0.1", port)) as proxy:

        def count(way: int) -> Callable[[bytes], bytes]:
            def note(data: bytes) -> bytes:
                counts[way] += 1
                return data

            return note

        line = PostgresStore(url.replace(f":{port}/", f":{proxy.port}/")).open_connection()
        line.execute([Ping()], 5)
        proxy.requests.rewrite, proxy.answers.rewrite = count(0), count(1)
        calls: list[Request] = [
            claim("b", slot, "t1"), claim("a", slot, "t2"), Heartbeat("b", slot, "t1", 9_000, "[1]"), Ping(True),
            Release("b", slot, "t1"), claim("b", slot, "t3", takeover_of=1), Finish("b", slot, "t3", "success"),
            claim("b", slot + 1, "t4"), GetJobStates(("a", "b")), ListRuns("b", 5), GetRun("c", slot),
        ]  # fmt: skip
        answers = line.execute(calls, 5)
        line.close()
        assert (counts, proxy.accepted) == ([1, 2], 1) or (counts, proxy.accepted) == ([1, 1], 1)
    assert outcomes(answers[:2]) == ["won", "won"]
    assert [answers[2], answers[4], answers[6], answers[10]] == [True, True, True, None]
    assert outcomes([answers[5], answers[7]]) == ["won", "won"]
    assert [(run.job, run.slot_ms) for run in answers[9]] == [("b", slot + 1), ("b", slot)]
    assert answers[5].record is not None
    assert answers[5].record.checkpoint == "[1]"


HOLDERS: dict[str, tuple[str, Callable[[int], Request]]] = {
    "a handler that confirmed": ("confirm_2('default', 'held', {slot}, 't')", lambda slot: Release("held", slot, "t")),
    "a handler that finished": (
        "finish_in_2('default', 'held', {slot}, 't', 'success')", lambda slot: Heartbeat("held", slot, "t", 30_000)
    ),
    "another trip": (
        """trip_3('default', '[["ClaimRequest", "held", {late}, "u", "r", 1, 3, "allow", 99999, 9, 9, "manual", null]]',
        false, 0)""",
        lambda slot: claim("held", slot + 2, "v", overlap="allow"),
    ),
}  # fmt: skip


@pytest.mark.parametrize("holder", HOLDERS)
def test_what_somebody_holds_holds_up_its_own_job_alone(store: PostgresStore, holder: str) -> None:
    """The others are carried out at once, and lose next to no time, the first time less than the next ones."""
    statement, call = HOLDERS[holder]
    slot = to_ms(store.now()) // 1000 * 1000
    line = store.open_connection()
    assert outcomes(line.execute([claim("held", slot, "t")], 5)) == ["won"]
    with admin() as other:
        other.execute(f"SELECT {store.schema}.{statement.format(slot=slot, late=slot + 1)}".encode())
        took = []
        for n in range(5):
            calls = [claim(job, slot + n, f"t{n}", overlap="allow") for job in ("a", "z")]
            began = time.monotonic()
            answers = line.execute([calls[0], call(slot), GetRun("held", slot), calls[1]], 5)
            took.append(time.monotonic() - began)
            assert outcomes([answers[0], answers[1], answers[3]]) == ["won", ("held", "held"), "won"]
            assert answers[1].transient
            assert "55P03" in str(answers[1])
        assert min(took) < 0.04, "it isn't waited for again and again"
        assert took[0] < 1
        other.rollback()
    assert outcomes(line.execute([call(slot)], 5)) in ([True], ["won"])
    line.close()


def test_trips_in_opposite_orders_never_wait_for_each_other(store: PostgresStore) -> None:
    """Eight instances claim and end runs of the same jobs at once: no error, and each slot has one winner."""
    start, jobs = to_ms(store.now()) // 1000 * 1000, [f"job{n}" for n in range(12)]
    won: list[tuple[str, int]] = []
    errors: list[object] = []

    def work(number: int) -> None:
        line, ends = store.open_connection(), []
        for n in range(15):
            calls: list[Request] = [claim(job, start + n, f"{number}-{n}-{job}", overlap="allow") for job in jobs]
            calls = ends + (calls if number % 2 else calls[::-1])
            answers = line.execute(calls, 20)
            errors.extend(answer for answer in answers if isinstance(answer, StoreError) or answer is False)
            mine = [answer.record for answer in answers if getattr(answer, "outcome", "") == "won"]
            won.extend((record.job, record.slot_ms) for record in mine)
            ends = [Finish(record.job, record.slot_ms, record.token, "success") for record in mine]
        line.close()

    threads = [threading.Thread(target=work, args=(number,)) for number in range(8)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(60)
    real = [error for error in errors if not (isinstance(error, StoreError) and error.job and "55P03" in str(error))]
    assert not real, real[:3]
    assert len(won) == len(set(won))
    assert len(won) + len(errors) >= 15 * 12


def test_what_a_claim_refuses_waits_for_nobody_and_writes_nothing(store: PostgresStore) -> None:
    """A backup's check and an overlap come through while the job is locked by a claim that doesn't end."""
    slot = store.now().replace(microsecond=0)
    assert store.claim("job", slot, "t1", "r").outcome == "won"
    with admin() as other:
        other.execute(f"SELECT FROM {store.schema}.jobs FOR UPDATE".encode())
        written = other.execute("SELECT pg_snapshot_xmax(pg_current_snapshot())").fetchone()
        later = slot + timedelta(seconds=1)
        assert store.claim("job", slot, "t2", "r", takeover_of=1).outcome == "running"
        assert store.claim("job", later, "t2", "r").outcome == "overlap"
        assert store.claim("job", later, "t2", "r", takeover_of=1).outcome == "gone"
        assert other.execute("SELECT pg_snapshot_xmax(pg_current_snapshot())").fetchone() == written
        assert store.finish("job", slot, "t1", "success")
        assert store.claim("job", slot, "t2", "r", takeover_of=1).outcome == "finished"


def test_a_claim_that_waited_judges_by_the_time_it_has_then(store: PostgresStore) -> None:
    """The lease that it gives counts from when the lock was free, not from when its statement began."""
    slot = store.now().replace(microsecond=0)
    store.claim("job", slot, "first", "r")
    assert store.finish("job", slot, "first", "success")
    answers: list[Any] = []
    with admin() as other:
        other.execute(f"SELECT FROM {store.schema}.jobs FOR UPDATE".encode())
        later = slot + timedelta(milliseconds=1)
        thread = threading.Thread(target=lambda: answers.append(store.claim("job", later, "t", "r", lease=5)))
        thread.start()
        waiting = b"SELECT 1 FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND query LIKE '%.trip_%'"
        with psycopg.connect(session_url(), autocommit=True) as looking:
            until(lambda: looking.execute(waiting).fetchone(), "a claim that waits")
        time.sleep(0.1)  # the very thing that is measured: how long the claim waits
        freed = store.now()
    thread.join(10)
    assert (answers[0].outcome, answers[0].now >= freed) == ("won", True)
    assert answers[0].run.lease_end == answers[0].now + timedelta(seconds=5)


def test_a_roles_own_settings_change_nothing(store: PostgresStore, url: str) -> None:
    """Serializable transactions, messages that aren't sent, strings that read backslashes, a hostile search path."""
    role = f"odd_{os.getpid()}"
    settings = {
        "default_transaction_isolation": "serializable", "client_min_messages": "error",
        "search_path": "hostile, pg_catalog",
        "standard_conforming_strings": "off", "synchronous_commit": "off", "plan_cache_mode": "force_custom_plan",
    }  # fmt: skip
    with admin() as other:
        other.execute(f"CREATE ROLE {role} LOGIN SUPERUSER; CREATE SCHEMA hostile".encode())
        other.execute("CREATE FUNCTION hostile.floor(numeric) RETURNS numeric LANGUAGE sql AS 'SELECT 17::numeric'")
        for name, value in settings.items():
            other.execute(f"ALTER ROLE {role} SET {name} = {value}".encode())
    try:
        odd = PostgresStore(url.replace("postgres@", f"{role}@"))
        start, job, errors = store.now().replace(microsecond=0), "a\\'b", []

        def work(number: int) -> None:
            for n in range(20):
                at, token = start + timedelta(milliseconds=number * 20 + n), f"t{number}-{n}"
                try:
                    assert odd.claim(job, at, token, "r", overlap="allow").outcome == "won"
                    assert odd.finish(job, at, token, "success")
                except BaseException as error:
                    errors.append(error)

        threads = [threading.Thread(target=work, args=(n,)) for n in range(3)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        odd.close()
        assert not errors, errors
        assert len(store.runs(job)) == 60
    finally:
        with admin() as other:
            other.execute(f"DROP SCHEMA hostile CASCADE; DROP ROLE {role}".encode())


# ---- records that aren't ours ----------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "damage",
    [
        "status = 'napping'",
        "attempt = 9223372036854775807, lease_end_ms = 0",
        "fence = 9223372036854775807",
        "handovers = -1",
        "lease_end_ms = 9223372036854775807, lease_ms = 9223372036854775807",
        "started_ms = 999999999999999999",
        "checkpoint = 'no json'",
        "past = '{}', lease_end_ms = 0",
        "past = '[1, 2]'",
        'past = \'[[1, "r", 0, 0, "flew away"]]\'',
        "status = 'success'",
    ],
)
def test_a_malformed_record_stops_its_own_job_only(store: PostgresStore, damage: str) -> None:
    """With a permanent StoreError that names the job; the other calls of the trip are carried out."""
    slot = to_ms(store.now()) // 1000 * 1000
    line = store.open_connection()
    assert outcomes(line.execute([claim("bad", slot, "t"), claim("good", slot, "t")], 5)) == ["won", "won"]
    with admin() as other:
        other.execute(f"UPDATE {store.schema}.runs SET {damage} WHERE job = 'bad'".encode())
    bad: list[Request] = [
        GetRun("bad", slot), ListRuns("bad", 9), GetJobStates(("bad", "good")), claim("bad", slot, "t2", takeover_of=1),
        claim("bad", slot + 1, "t3"),
    ]  # fmt: skip
    good: list[Request] = [Heartbeat("good", slot, "t", 30_000), Finish("good", slot, "t", "success")]
    good.append(claim("good", slot + 1, "u"))
    answers = line.execute([*bad, *good], 5)
    errors = [answer for answer in answers[:5] if isinstance(answer, StoreError)]
    assert errors, "nobody noticed"
    assert {(error.job, error.transient, "'bad'" in str(error)) for error in errors} == {("bad", False, True)}
    assert outcomes(answers[5:]) == [True, True, "won"]
    line.close()


@pytest.mark.parametrize("damage", ["fence = -5", f"fence = {2**54}", "lease_ms = -5"])
def test_a_takeover_does_not_overwrite_numbers_that_nobody_can_read(store: PostgresStore, damage: str) -> None:
    """As on SQLite: its answer would show the next attempt alone, which is sound."""
    slot = store.now().replace(microsecond=0)
    store.claim("bad", slot, "t", "r")
    store.release("bad", slot, "t")
    with admin() as other:
        other.execute(f"UPDATE {store.schema}.runs SET {damage} WHERE job = 'bad'".encode())
    with pytest.raises(StoreError, match="malformed") as refused:
        store.claim("bad", slot, "t2", "r", takeover_of=1)
    assert (refused.value.job, refused.value.transient) == ("bad", False)
    with pytest.raises(StoreError, match="malformed"):
        store.get("bad", slot)


def test_a_trigger_that_objects_is_quoted(store: PostgresStore) -> None:
    """In a permanent error that isn't too long; nothing was changed."""
    slot = store.now().replace(microsecond=0)
    store.claim("job", slot, "t", "r")
    with admin() as other:
        other.execute(
            f"CREATE FUNCTION {store.schema}.no() RETURNS trigger LANGUAGE plpgsql AS "
            f"$$ BEGIN RAISE 'not on my watch %', repeat('x', 9000); END $$; "
            f"CREATE TRIGGER no BEFORE UPDATE ON {store.schema}.runs EXECUTE FUNCTION {store.schema}.no()".encode()
        )
    with pytest.raises(StoreError, match="not on my watch") as caught:
        store.heartbeat("job", slot, "t", 30)
    assert (caught.value.transient, caught.value.job, len(str(caught.value)) < 1500) == (False, "job", True)


def test_emptied_tables_are_another_epoch(store: PostgresStore) -> None:
    """TRUNCATE: answers carry a new epoch, fences go on growing, nothing raises."""
    slot = store.now().replace(microsecond=0)
    first = store.claim("job", slot, "t1", "r")
    with admin() as other:
        other.execute(f"TRUNCATE {store.schema}.namespaces, {store.schema}.jobs, {store.schema}.runs".encode())
    assert not store.heartbeat("job", slot, "t1", 30)
    assert store.claim("job", slot, "t2", "r", takeover_of=1).outcome == "gone"
    again = store.claim("job", slot + timedelta(milliseconds=1), "t3", "r")
    assert (again.outcome, again.epoch != first.epoch) == ("won", True)
    assert again.run.fence > first.run.fence  # type: ignore[union-attr]


# ---- what goes wrong with a URL --------------------------------------------------------------------------------------


def test_what_is_wrong_is_said_and_whether_it_passes_without_the_password() -> None:
    """Each thing that can break is broken once, with a canary in the URL."""
    port, canary = urlsplit(session_url()).port, "cAnArY-9"
    with socket.create_server(("127.0.0.1", 0)) as silent, socket.socket() as nobody:
        nobody.bind(("127.0.0.1", 0))  # it doesn't listen, and nobody else can at this port
        for where, words, passes in (
            (f"nobody_here:{canary}@127.0.0.1:{port}/postgres", "nobody_here", False),
            (f"postgres:{canary}@127.0.0.1:{port}/not_there", "does not exist", False),
            (f"postgres:{canary}@127.0.0.1:{port}/postgres?sslmode=require", "does not support SSL", False),
            (f"postgres:{canary}@127.0.0.1:{silent.getsockname()[1]}/postgres?connect_timeout=1", "within 1 s", True),
            (f"postgres:{canary}@127.0.0.1:{nobody.getsockname()[1]}/postgres", "refused", True),
            (f"postgres@127.0.0.1:{port}/postgres?password={canary}&create=false&schema=x", "leaselib schema", False),
        ):
            store = PostgresStore(f"postgresql://{where}")
            with pytest.raises(StoreError, match=words) as caught:
                store.now(timeout=5)
            store.close()
            assert caught.value.transient is passes
            assert canary not in f"{caught.value} {caught.value!r} {store!r}"


def test_a_service_file_gives_what_the_url_leaves_out(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The host too, or several."""
    at = urlsplit(session_url())
    (tmp_path / "services").write_text(
        f"[mine]\nuser={at.username}\ndbname={at.path[1:]}\nport=1,{at.port}\nhost={at.hostname},{at.hostname}\n"
    )
    monkeypatch.setenv("PGSERVICEFILE", str(tmp_path / "services"))
    with (
        closing(PostgresStore("postgresql:///?service=mine&create=0&schema=not_there")) as store,
        pytest.raises(StoreError, match="leaselib schema"),
    ):
        store.now()


# ---- poolers and forks -----------------------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def own_server() -> Iterator[PostgresServer]:
    """A server that only this module's pooler and forks talk to."""
    with postgres_server() as server:
        yield server


def test_twenty_clients_share_two_sessions_behind_pgbouncer(own_server: PostgresServer) -> None:
    """Transaction mode: no prepared statement, setting, lock or open transaction is left for the next client.

    Effects of handlers and their records commit together there, too.
    """
    own_server.sql("CREATE TABLE IF NOT EXISTS effects (token text)")
    with pgbouncer(own_server, pool=2) as bouncer:
        url = bouncer.url(namespace="bouncer")
        start = PostgresStore(url).now().replace(microsecond=0)
        failures: list[BaseException] = []

        def work(number: int) -> None:
            try:
                with closing(PostgresStore(url)) as own:
                    for n in range(8):
                        at, token, job = start + timedelta(milliseconds=n), f"t{number}-{n}", f"job{number}"
                        assert own.claim(job, at, token, "r", overlap="allow").outcome == "won"
                        with psycopg.connect(bouncer.url(), prepare_threshold=None) as handler:
                            assert own.confirm(handler, job, at, token)
                            handler.execute("INSERT INTO effects VALUES (%s)", (token,))
                            assert own.finish_inside(handler, job, at, token)
            except BaseException as error:
                failures.append(error)

        threads = [threading.Thread(target=work, args=(number,)) for number in range(20)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join(60)
        assert not failures, failures[:3]
        assert own_server.sql("SELECT count(*), count(DISTINCT token) FROM effects") == [(160, 160)]
        with ExitStack() as opened:
            both = [opened.enter_context(psycopg.connect(bouncer.url(), prepare_threshold=None)) for _ in range(2)]
            for session in both:  # each in a transaction, so that they are two sessions
                row = session.execute(
                    "SELECT (SELECT count(*) FROM pg_prepared_statements), (SELECT count(*) FROM pg_locks WHERE "
                    "locktype = 'advisory'), current_setting('lock_timeout'), current_setting('enable_seqscan'), "
                    "current_setting('search_path'), current_setting('transaction_isolation')"
                ).fetchone()
                assert row == (0, 0, "0", "on", '"$user", public', "read committed")


@pytest.mark.filterwarnings("ignore:.*multi-threaded.*fork:DeprecationWarning")
def test_children_of_forks_leave_the_parents_connections_alone(own_server: PostgresServer) -> None:
    """Forked under load, they use sessions of their own, and end in every way; the parent's go on without an error.

    They don't wait either for what the parent's threads have in use: the store's only connection, nearly always.
    """
    store = PostgresStore(own_server.url(namespace="fork"), max_connections=1)
    slot = store.now().replace(microsecond=0)
    assert store.claim("job", slot, "t", "r").outcome == "won"
    line, done, beats, failures = store.open_connection(), threading.Event(), [0, 0], []
    line.execute([Ping()], 5)
    sessions = "SELECT pid FROM pg_stat_activity WHERE application_name = 'leaselib'"
    parents = {row[0] for row in own_server.sql(sessions)}

    def beat(number: int) -> None:
        own = store.open_connection()
        while not done.is_set():
            if number == 0:
                (answer,) = own.execute([Heartbeat("job", to_ms(slot), "t", 30_000)], 5)
            else:
                answer = store.heartbeat("job", slot, "t", 30)
            beats[number] += answer is True
            if answer is not True:
                failures.append(answer)
        own.close()

    threads = [threading.Thread(target=beat, args=(number,)) for number in range(2)]
    for thread in threads:
        thread.start()
    try:
        for n in range(20):
            pid = os.fork()
            if pid == 0:
                try:
                    good = store.heartbeat("job", slot, "t", 30) and isinstance(line.execute([Ping()], 5)[0].epoch, str)
                    if n % 3 == 0:
                        store.close()
                        line.close()
                    elif n % 3 == 1:
                        del line
                    os._exit(0 if good else 1)
                except BaseException:
                    os._exit(2)
            assert os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]) == 0
    finally:
        done.set()
    for thread in threads:
        thread.join(20)
    assert not failures, failures[:3]
    assert min(beats) > 20
    assert parents <= {row[0] for row in own_server.sql(sessions)}
    assert not isinstance(line.execute([Ping()], 5)[0], StoreError)
    line.close()
    store.close()


# ---- versions --------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("version", list(majors()) or ["no-server"])
@pytest.mark.long
def test_every_operation_works_on_this_version(version: str) -> None:
    """From the schema's creation to the purge, with a takeover, a hand-over, an overlap and a confirmed transaction."""
    with (
        postgres_server(binaries=majors().get(version) or need_binaries()) as server,
        closing(PostgresStore(server.url())) as store,
    ):
        slot = store.now().replace(microsecond=0)
        assert store.claim("é", slot, "t1", "r1", lease=0.2).outcome == "won"
        assert store.heartbeat("é", slot, "t1", 0.2, '{"at": 1}')
        until(lambda: store.claim("é", slot, "t2", "r2", takeover_of=1).outcome == "won", "the takeover")
        assert not store.heartbeat("é", slot, "t1", 30)
        assert store.release("é", slot, "t2")
        third = store.claim("é", slot, "t3", "r1", takeover_of=2)
        assert (third.outcome, third.run.reason, third.run.checkpoint) == ("won", "hand-over", {"at": 1})  # type: ignore[union-attr]
        assert store.claim("é", slot + timedelta(milliseconds=500), "t4", "r2").outcome == "overlap"
        with psycopg.connect(server.url()) as own:
            assert not store.confirm(own, "é", slot, "t2")
            assert store.confirm(own, "é", slot, "t3")
            assert store.finish_inside(own, "é", slot, "t3")
        (run,) = store.runs("é")
        assert (run.status, run.attempt, store.get("é", slot)) == ("success", 3, run)
        assert [past.outcome for past in run.attempts] == ["expired", "handed-over", "success"]
        assert (store.jobs(), store.purge("é"), store.runs("é")) == (["é"], 1, [])
        assert store.claim("é", slot, "t6", "r").outcome == "superseded"
