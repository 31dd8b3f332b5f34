"""The last write on PostgreSQL: contention, failures and round trips. `test_rule.py` runs it in each shared setup."""

import logging
import os
import random
import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from unittest import mock

import django.db
import psycopg
import pytest
import sqlalchemy.exc

from leaselib import At, Scheduler, StoreError
from tests.support.waiting import until
from tests.transactions.sites import open_site

NOW = datetime.now(UTC).replace(microsecond=0)
FAILED_COMMIT = (django.db.DatabaseError, sqlalchemy.exc.DBAPIError)


def day(number):
    return At(NOW + timedelta(days=number))


@pytest.fixture(scope="module")
def site():
    with open_site() as site:
        yield site


@pytest.fixture(scope="module")
def admin():
    with psycopg.connect(os.environ["SHOP_ADMIN"], autocommit=True) as connection:
        yield connection


@pytest.fixture
def scheduler(site, request):
    scheduler = Scheduler(f"{site.store_url}?namespace={request.node.originalname}{random.random()}")
    scheduler.store.ping()
    yield scheduler
    scheduler.store.close()


def in_threads(site, function, count):
    def call(number):
        with site.context():
            return function(number)

    with ThreadPoolExecutor(count) as pool:
        return list(pool.map(call, range(count)))


def test_requests_that_change_the_same_jobs_in_any_order_leave_those_of_one_request(site, scheduler):
    names = [f"job:{number}" for number in range(4)]
    together = threading.Barrier(3)
    for round_ in range(10):

        def request(number, round_=round_):
            with site.transaction():
                for name in random.Random(round_ * 3 + number).sample(names, len(names)):
                    scheduler.put_job(name, "mail", day(1 + number)) if number else scheduler.delete_job(name)
                together.wait(30)

        in_threads(site, request, 3)
        assert len({getattr(scheduler.get_job(name), "schedule", None) for name in names}) == 1


@pytest.mark.parametrize("level", ["REPEATABLE READ", "SERIALIZABLE"])
@pytest.mark.parametrize("rival", ["edits", "creates", "does nothing"])
@pytest.mark.parametrize("call", ["put_job", "delete_job"])
def test_job_that_is_newer_than_the_snapshot_fails_no_commit(site, scheduler, level, rival, call):
    if rival != "creates":
        scheduler.put_job("remind", "mail", day(1))
    at_commit = []

    def read():
        return {job.handler: job.schedule for job in scheduler.store.find_jobs()}

    with site.outer_block(lambda: at_commit.append(read())):
        site.execute(f"SET TRANSACTION ISOLATION LEVEL {level}")
        site.execute("INSERT INTO orders VALUES (NULL)")
        if rival != "does nothing":
            in_threads(site, lambda _: scheduler.put_job("remind", "mail", day(2)), 1)
        scheduler.put_job("remind", "mail", day(3)) if call == "put_job" else scheduler.delete_job("remind")
        scheduler.enqueue("receipt", at=day(4).when)
    assert read() == {"receipt": day(4)} | ({"mail": day(3)} if call == "put_job" else {})
    assert "receipt" in at_commit[0]
    assert (at_commit == [read()]) is (rival == "does nothing" and level != "SERIALIZABLE")


def test_unrelated_requests_do_not_fail_each_other_at_serializable(site, scheduler):
    together = threading.Barrier(3)

    def request(number):
        for round_ in range(5):
            with site.outer_block(lambda: None):
                site.execute("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE")
                site.execute("INSERT INTO orders VALUES (NULL)")
                scheduler.put_job(f"mail:{number}:{round_}", "mail", day(1))
                together.wait(30)

    in_threads(site, request, 3)
    assert len(list(scheduler.find_jobs())) == 15


@pytest.mark.parametrize("store", ["shared", "separate"])
def test_commit_that_postgresql_turns_into_a_rollback_stores_no_job(site, scheduler, store, caplog):
    scheduler = scheduler if store == "shared" else Scheduler("memory://")
    with site.transaction():
        name = scheduler.enqueue("mail")
        with pytest.raises(FAILED_COMMIT):
            site.execute("SELECT 1 / 0")
    assert (list(scheduler.find_jobs()), caplog.text.count(name)) == ([], 1)


@pytest.mark.parametrize("call", ["enqueue", "put_job"])
def test_failed_write_fails_the_commit_and_keeps_the_arguments_out_of_the_log(site, scheduler, admin, call, caplog):
    caplog.set_level(logging.INFO, "leaselib")
    rows = site.count_rows()
    admin.execute("""
        CREATE OR REPLACE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE disk_full; END';
        CREATE TRIGGER refuse BEFORE INSERT ON leaselib.jobs FOR EACH ROW WHEN (NEW.notes <> '{}')
        EXECUTE FUNCTION refuse()""")
    try:
        with pytest.raises(FAILED_COMMIT) as raised, site.transaction():  # noqa: PT012
            scheduler.enqueue("mail", kwargs={"token": "s3cret"}) if call == "enqueue" else None
            scheduler.put_job("mail:1", "mail", day(1), kwargs={"token": "s3cret"}) if call == "put_job" else None
    finally:
        admin.execute("DROP TRIGGER refuse ON leaselib.jobs")
    assert not isinstance(raised.value, StoreError)
    assert (site.count_rows(), list(scheduler.find_jobs())) == (rows, [])
    assert "has withdrawn the change of job 'mail:" in caplog.text
    with site.transaction():
        scheduler.enqueue("mail")
    assert (site.count_rows(), len(list(scheduler.find_jobs()))) == (rows + 1, 1)


@pytest.mark.parametrize("error", [StoreError("It is down."), KeyboardInterrupt()], ids=repr)
def test_any_error_of_the_write_rolls_the_rows_back(site, scheduler, error):
    rows = site.count_rows()
    expected = FAILED_COMMIT if isinstance(error, StoreError) else KeyboardInterrupt
    failure = mock.patch.object(scheduler.store, "_lock_jobs", side_effect=error)
    with failure, pytest.raises(expected), site.transaction():
        scheduler.put_job("mail:1", "mail", day(1))
    with site.transaction():
        pass
    assert (site.count_rows(), list(scheduler.find_jobs())) == (rows + 1, [])


def test_deferred_constraint_raises_the_hosts_own_error(site, scheduler, admin):
    admin.execute("CREATE TABLE IF NOT EXISTS lines (id integer REFERENCES orders (id) DEFERRABLE INITIALLY DEFERRED)")
    with pytest.raises((django.db.IntegrityError, sqlalchemy.exc.IntegrityError)), site.transaction():  # noqa: PT012
        site.execute("INSERT INTO lines VALUES (404)")
        scheduler.put_job("mail:1", "mail", day(1))
    assert list(scheduler.find_jobs()) == []


def test_deferred_trigger_can_insert_a_child_before_its_parent(site, scheduler, admin):
    admin.execute("""
        CREATE TABLE payments (id integer);
        CREATE TABLE parents (id integer PRIMARY KEY);
        CREATE TABLE children (id integer REFERENCES parents DEFERRABLE INITIALLY DEFERRED);
        CREATE FUNCTION book() RETURNS trigger LANGUAGE plpgsql
        AS 'BEGIN INSERT INTO children VALUES (NEW.id); INSERT INTO parents VALUES (NEW.id); RETURN NULL; END';
        CREATE CONSTRAINT TRIGGER book AFTER INSERT ON payments INITIALLY DEFERRED
        FOR EACH ROW EXECUTE FUNCTION book()""")
    at_commit = []
    with site.transaction(on_commit=lambda: at_commit.extend(job.name for job in scheduler.store.find_jobs())):
        site.execute("INSERT INTO payments VALUES (7)")
        scheduler.put_job("mail:1", "mail", day(1))
    assert (at_commit, admin.execute("SELECT * FROM children").fetchall()) == (["mail:1"], [(7,)])


def test_deferred_foreign_key_waits_for_its_row_before_any_job_is_locked(site, scheduler, admin):
    admin.execute("""
        CREATE TABLE shops AS SELECT 1 AS id; ALTER TABLE shops ADD PRIMARY KEY (id);
        CREATE TABLE sales (id integer REFERENCES shops DEFERRABLE INITIALLY DEFERRED)""")

    def sell(_number):
        with site.transaction():
            site.execute("INSERT INTO sales VALUES (1)")
            scheduler.put_job("report", "mail", day(2))

    with ThreadPoolExecutor(1) as pool:
        with site.transaction():
            site.execute("SELECT id FROM shops FOR UPDATE")
            sale = pool.submit(in_threads, site, sell, 1)
            until(lambda: admin.execute("SELECT 1 FROM pg_locks WHERE NOT granted").fetchall(), "the sale to wait")
            scheduler.put_job("report", "mail", day(1))
        sale.result()
    assert scheduler.get_job("report").schedule == day(2)


def test_write_waits_for_a_locked_job_only_until_the_timeout(site, scheduler):
    scheduler.put_job("mail:1", "mail", day(1))
    with psycopg.connect(os.environ["SHOP_ADMIN"]) as other:
        other.execute("SELECT FROM leaselib.jobs FOR UPDATE")
        with pytest.raises(FAILED_COMMIT, match="lock timeout"), site.transaction():
            scheduler.put_job("mail:1", "mail", day(2), timeout=0.5)


def test_deletion_of_an_unknown_job_leaves_no_row(site, scheduler, admin):
    with site.transaction():
        scheduler.delete_job("it's 100% unknown \\ %s")
    assert admin.execute("SELECT job FROM leaselib.jobs WHERE job LIKE 'it%%'").fetchall() == []


@pytest.mark.parametrize("count", [1, 500])
@pytest.mark.parametrize(("call", "most"), [("enqueue", 1), ("put_job", 3), ("delete_job", 3)])
def test_commit_takes_the_same_few_round_trips_for_any_number_of_jobs(site, scheduler, call, most, count):
    names = [f"mail:{number}" for number in range(count)]
    scheduler.put_jobs((name, "mail", day(1)) for name in names)
    scheduler.get_job(names[0])
    store = scheduler.store
    with (
        mock.patch.object(store, "_send_batch_in_transaction", wraps=store._send_batch_in_transaction) as send,
        mock.patch.object(store, "_lock_jobs", wraps=store._lock_jobs) as lock,
        site.transaction(),
    ):
        if call == "put_job":
            scheduler.put_jobs((name, "mail", day(2)) for name in names)
        for name in names if call != "put_job" else ():
            scheduler.enqueue("mail") if call == "enqueue" else scheduler.delete_job(name)
        send.reset_mock()
    assert 0 < send.call_count + bool(lock.call_args.args[1]) <= most
