"""Where Django's transaction meets pauses, waiting tries, a shared SQLite file, and a Django that lacks a private name.

`test_django.py` runs this in its own process.
"""

import logging
import sys
import threading
from contextlib import closing, contextmanager, suppress
from contextvars import Context
from datetime import UTC, datetime, timedelta
from unittest import mock

import django
import pytest
from django.conf import settings
from django.db import connection, connections, transaction
from django.test import TestCase

from leaselib import At, Cron, Scheduler
from leaselib._operations.transactions import journal
from leaselib._system.hosts import internals
from leaselib.testing import FakeContext, Simulation

settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.db"}})
django.setup()

NOW = datetime.now(UTC).replace(microsecond=0)
TOMORROW, NEXT_WEEK = At(NOW + timedelta(days=1)), At(NOW + timedelta(days=7))
ENDINGS = pytest.mark.parametrize("commits", [True, False], ids=["commit", "rollback"])


@contextmanager
def atomic(commits):
    with transaction.atomic():
        yield
        transaction.set_rollback(not commits)


@pytest.fixture(autouse=True)
def new_connection():
    yield
    connection.close()
    connection.settings_dict["OPTIONS"] = {}
    del connections["default"]


@pytest.fixture
def scheduler():
    scheduler = Scheduler("memory://")
    scheduler.sent = []
    scheduler.is_mail_down = False

    @scheduler.handler(retry_on=OSError, retry_delay="1h")
    def mail(ctx, is_rejected=False):
        if is_rejected:
            raise ValueError("550")
        if scheduler.is_mail_down:
            raise OSError("451")
        scheduler.sent.append(ctx.job)

    return scheduler


@pytest.fixture
def simulation(scheduler):
    with Simulation(scheduler, at=NOW, raise_errors=False) as simulation:
        yield simulation


# Calls that act at once


@pytest.mark.parametrize("is_paused", [True, False])
def test_changed_job_shows_a_later_pause_or_resume_of_all_jobs(scheduler, is_paused):
    scheduler.put_job("mail", "mail", TOMORROW)
    first, second = (scheduler.resume, scheduler.pause) if is_paused else (scheduler.pause, scheduler.resume)
    first()

    def read():
        found = [job.name for job in scheduler.find_jobs(state="paused")]
        return scheduler.get_job("mail").next_run_time, scheduler.view("mail").paused is not None, found

    with transaction.atomic():
        scheduler.put_job("mail", "mail", NEXT_WEEK)
        second()
        before_commit = read()
    assert before_commit == read()
    assert before_commit[1:] == (is_paused, ["mail"] if is_paused else [])


@pytest.mark.parametrize("slot", [None, TOMORROW.when], ids=["job", "slot"])
def test_cancel_of_a_slot_spares_a_job_that_has_got_another_time(scheduler, slot):
    scheduler.put_job("remind", "mail", TOMORROW)
    with transaction.atomic():
        scheduler.cancel("remind", slot)
        other_request = threading.Thread(target=scheduler.store.put_job, args=("remind", "mail", NEXT_WEEK))
        other_request.start()
        other_request.join()
    assert describe(scheduler) == ({} if slot is None else {"remind": (NEXT_WEEK.when, False)})


def test_cancel_spares_a_job_that_has_become_recurring_before_the_commit(scheduler):
    scheduler.put_job("mail", "mail", TOMORROW)
    with transaction.atomic():
        scheduler.cancel("mail")
        with mock.patch("leaselib.stores._base.before_action", return_value=None):  # As another request would.
            scheduler.store.put_job("mail", "mail", Cron("0 9 * * *"))
    assert scheduler.get_job("mail") is not None


@ENDINGS
def test_extra_run_of_a_changed_job_starts_after_the_commit(scheduler, simulation, commits):
    with atomic(commits):
        scheduler.put_job("sync", "mail", Cron("0 0 1 1 *"))
        assert scheduler.run_now("sync") == "queued"
        simulation.advance(5)
        assert scheduler.sent == []
    simulation.advance(5)
    assert scheduler.sent == (["sync"] if commits else [])


def test_extra_run_that_cannot_start_after_the_commit_is_only_logged(scheduler, caplog):
    with transaction.atomic():
        scheduler.put_job("sync", "mail", Cron("0 0 1 1 *"))
        scheduler.run_now("sync")
        scheduler.delete_job("sync")
        name = scheduler.enqueue("mail")
    assert (list(describe(scheduler)), "could not start job 'sync'" in caplog.text) == ([name], True)


@pytest.mark.parametrize("has_own_pause", ["stored", "put", "no"])
def test_resume_of_a_changed_job_ends_only_one_pause(scheduler, has_own_pause):
    scheduler.put_job("mail", "mail", TOMORROW, paused=has_own_pause == "stored")
    scheduler.pause()
    with transaction.atomic():
        scheduler.put_job("mail", "mail", NEXT_WEEK, paused=True if has_own_pause == "put" else None)
        scheduler.resume("mail")
    job = scheduler.get_job("mail")
    assert (job.paused, job.all_jobs_paused) == (False, has_own_pause != "no")
    assert [entry.job for entry in scheduler.store.audit_log() if entry.action == "resume"] == ["mail"]


@ENDINGS
def test_checkpoint_waits_for_the_commit_and_its_jobs(scheduler, simulation, commits):
    seen = []

    @scheduler.handler
    def import_rows(ctx):
        def save(text, flush):
            seen.append((len(list(scheduler.store.find_jobs(handler="mail"))), flush))

        with mock.patch.object(type(ctx._handle), "checkpoint", side_effect=save), atomic(commits):
            for row in range(3):
                scheduler.enqueue("mail", delay="1h")
                ctx.checkpoint(row, flush=row == 2)
            with atomic(commits=False):
                ctx.checkpoint("discarded")
            assert seen == []

    name = scheduler.enqueue(import_rows)
    simulation.advance(5)
    assert (scheduler.view(name).state, seen) == ("success", [(3, True)] if commits else [])


def test_reset_of_the_checkpoint_outlasts_the_rollback_of_its_savepoint():
    context = FakeContext()
    with transaction.atomic():
        context.checkpoint(1)
        with suppress(OSError), transaction.atomic():
            context.checkpoint(None)
            raise OSError
    assert context.checkpoints == [None]


def test_checkpoint_survives_a_later_savepoint_and_a_callback_that_raises():
    context = FakeContext()
    with suppress(ZeroDivisionError), transaction.atomic():
        transaction.on_commit(lambda: 1 / 0)
        context.checkpoint(1)
        savepoint = transaction.savepoint_create()
        context.checkpoint(2)
        transaction.savepoint_rollback(savepoint)
    assert context.checkpoints == [1]


def test_closing_the_connection_logs_what_it_withdraws(scheduler, caplog):
    with transaction.atomic():
        name = scheduler.enqueue("mail")
        connection.close()
    assert (describe(scheduler), caplog.text.count(name)) == ({}, 1)


def test_pause_of_a_new_job_outlasts_a_savepoint(scheduler):
    with transaction.atomic():
        scheduler.put_job("mail", "mail", TOMORROW, paused=False)
        with atomic(commits=False):
            scheduler.put_job("mail", "mail", NEXT_WEEK)
            scheduler.pause("mail")
    assert describe(scheduler) == {"mail": (TOMORROW.when, True)}


def test_rollback_logs_the_jobs_that_it_withdraws(scheduler, caplog):
    caplog.set_level(logging.INFO, "leaselib")
    with atomic(commits=False):
        outer = scheduler.enqueue("mail")
        with atomic(commits=False):
            inner = scheduler.enqueue("mail")
    assert [(inner in message, outer in message) for message in caplog.messages] == [(True, False), (False, True)]


# Waiting tries


@pytest.fixture
def tries(scheduler, simulation):
    scheduler.is_mail_down = True
    scheduler.put_jobs([(name, "mail", At(NOW)) for name in "abc"])
    simulation.advance(5)
    scheduler.is_mail_down = False
    assert len(scheduler.waiting_tries()) == 3
    return scheduler.waiting_tries()


@ENDINGS
def test_tries_are_cancelled_at_the_commit(scheduler, simulation, tries, commits):
    with atomic(commits):
        assert tries.cancel() == 3
        assert (len(scheduler.waiting_tries()), len(list(scheduler.store.find_jobs()))) == (0, 3)
    simulation.advance("2h")
    assert sorted(scheduler.sent) == ([] if commits else ["a", "b", "c"])
    assert [entry.action for entry in scheduler.store.audit_log()] == (["delete"] if commits else [])


@ENDINGS
def test_tries_start_at_the_commit_except_a_deleted_one(scheduler, simulation, tries, commits):
    with atomic(commits):
        scheduler.delete_job("a")
        assert tries.run_now() == 2
        simulation.advance(5)
        assert scheduler.sent == []
    simulation.advance(5)
    assert sorted(scheduler.sent) == (["b", "c"] if commits else [])


# A store in Django's own SQLite file


@pytest.fixture(params=["IMMEDIATE", "DEFERRED"])
def sharing(request, tmp_path):
    options = {"transaction_mode": "IMMEDIATE"} if request.param == "IMMEDIATE" else {}
    connection.settings_dict.update(NAME=str(tmp_path / "shop.db"), OPTIONS=options)
    scheduler = Scheduler(f"sqlite:///{tmp_path}/shop.db")
    with closing(scheduler.store):
        scheduler.put_job("old", "mail", TOMORROW)
        connection.cursor().execute("CREATE TABLE orders (id)")
        yield scheduler


def save_row():
    connection.cursor().execute("INSERT INTO orders VALUES (1)")


def describe(scheduler):
    return {job.name: (job.schedule.when, job.paused) for job in scheduler.find_jobs()}


@pytest.mark.parametrize("actions", [("cancel", "pause"), ("pause", "cancel")], ids=" then ".join)
def test_run_is_cancelled_beside_a_pause_on_the_shared_file(sharing, actions):
    has_started = threading.Event()

    @sharing.handler
    def slow(ctx):
        has_started.set()
        ctx.sleep(60)

    name = sharing.enqueue(slow, jitter=0)
    with sharing:
        assert has_started.wait(30)
        with transaction.atomic():
            save_row()
            for action in actions:
                getattr(sharing, action)(name)
        assert sharing.store.runs(name)[0].error.startswith("cancelled by")


@pytest.mark.parametrize("sharing", ["DEFERRED"], indirect=True)
def test_transaction_that_has_not_written_can_start_and_cancel_a_recurring_job(sharing):
    sharing.handler("slow")(lambda ctx: ctx.sleep(60))
    sharing.put_job("digest", "slow", Cron(hour=9, start=NEXT_WEEK.when))
    with sharing, transaction.atomic():
        assert sharing.run_now("digest") == "won"
        assert len(sharing.cancel("digest")) == 1


def test_rollback_on_the_shared_file_keeps_the_order_of_a_pause_and_a_resume(sharing):
    with atomic(commits=False):
        sharing.pause("old")
        sharing.put_job("old", "mail", NEXT_WEEK)
        sharing.resume("old")
    assert describe(sharing) == {"old": (TOMORROW.when, False)}


@pytest.mark.parametrize("joins", [False, True], ids=["at once", "connection"])
def test_savepoint_of_a_pause_does_not_take_an_outer_put_with_it(sharing, joins):
    with transaction.atomic():
        save_row()
        sharing.put_job("new", "mail", NEXT_WEEK)
        with atomic(commits=False):
            sharing.pause("new", connection=connection if joins else None)
            assert describe(sharing)["new"] == (NEXT_WEEK.when, True)
    assert describe(sharing)["new"] == (NEXT_WEEK.when, not joins)


def test_transaction_that_has_only_read_can_pause_after_another_write(sharing):
    with transaction.atomic():
        connection.cursor().execute("SELECT * FROM orders").fetchall()
        if not connection.settings_dict["OPTIONS"]:
            sharing.store.probe()
        sharing.pause("old")
    assert describe(sharing) == {"old": (TOMORROW.when, True)}


# A Django that lacks an undocumented name


@contextmanager
def hidden_from_leaselib(name):
    def get_attribute(self, attribute):
        if attribute == name and sys._getframe(1).f_globals["__name__"].startswith("leaselib"):
            raise AttributeError(name)
        return object.__getattribute__(self, attribute)

    with (
        mock.patch.object(type(connections["default"]), "__getattribute__", get_attribute),
        mock.patch.object(transaction.Atomic, "__getattribute__", get_attribute),
        mock.patch.object(internals, "_reported", set()),
    ):
        yield


@ENDINGS
@pytest.mark.parametrize(
    "name",
    [
        "run_and_clear_commit_hooks",
        "run_commit_hooks_on_set_autocommit_on",
        "commit_on_exit",
        "atomic_blocks",
        "_from_testcase",
        "close",
        "commit",
        "savepoint_state",
        "rollback",
        "savepoint",
        "savepoint_commit",
        "savepoint_rollback",
    ],
)
def test_each_call_is_written_although_a_name_is_missing(scheduler, simulation, name, commits, caplog):
    scheduler.put_jobs([(f"old:{action}", "mail", TOMORROW) for action in ("delete", "cancel", "move", "start")])
    before = describe(scheduler)
    with hidden_from_leaselib(name), atomic(commits):
        enqueued = scheduler.enqueue("mail", at=TOMORROW.when)
        scheduler.put_job("new:delete", "mail", TOMORROW)
        scheduler.put_jobs([(f"new:{action}", "mail", TOMORROW) for action in ("cancel", "move", "start")])
        for age in ("old", "new"):
            scheduler.delete_job(f"{age}:delete")
            scheduler.cancel(f"{age}:cancel")
            scheduler.reschedule(f"{age}:move", NEXT_WEEK)
            scheduler.run_now(f"{age}:start")
        with suppress(ValueError), transaction.atomic():
            inner = scheduler.enqueue("mail", at=TOMORROW.when)
            raise ValueError
    simulation.advance(5)

    acts_at_once = name == "commit_on_exit"  # Without it, nothing shows that the callbacks will ever be called.
    if commits or acts_at_once:
        waiting = {job.name: job.schedule.when for job in scheduler.find_jobs(state="waiting")}
        assert (waiting.pop(inner, None) is not None) == acts_at_once
        assert waiting == {enqueued: TOMORROW.when, "old:move": NEXT_WEEK.when, "new:move": NEXT_WEEK.when}
        assert sorted(scheduler.sent) == ["new:start", "old:start"]
    else:
        assert (describe(scheduler), scheduler.sent) == (before, [])
    assert caplog.text.count("With this version of Django") <= 1


# Round trips


def round_trips_of_commit(scheduler, calls):
    store = scheduler.store
    with mock.patch.object(store, "send_batch", wraps=store.send_batch) as send_batch, transaction.atomic():
        calls()
        send_batch.reset_mock()
    return send_batch.call_count


@pytest.mark.parametrize("action", ["reschedule", "cancel"])
def test_audit_entries_of_a_commit_share_a_round_trip(scheduler, action):
    names = [f"remind:{number}" for number in range(40)]
    scheduler.put_jobs((name, "mail", TOMORROW) for name in names)
    arguments = [NEXT_WEEK] if action == "reschedule" else []
    trips = round_trips_of_commit(scheduler, lambda: [getattr(scheduler, action)(name, *arguments) for name in names])
    assert (trips, sorted(entry.job for entry in scheduler.store.audit_log())) == (3, sorted(names))


def test_tries_of_a_commit_share_their_reads(scheduler, tries):
    assert round_trips_of_commit(scheduler, tries.run_now) == 4  # The jobs, the pauses, the update and the audit entry.


def test_enqueue_that_joins_the_transaction_ends_no_batch(sharing):
    def calls():
        for number in range(20):
            sharing.enqueue("mail", connection=connection)
            sharing.put_job(f"remind:{number}", "mail", TOMORROW)

    assert round_trips_of_commit(sharing, calls) <= 2
    assert len(describe(sharing)) == 41


# One-offs that were started early or withdrawn


@pytest.mark.parametrize("is_one_transaction", [True, False])
def test_save_does_not_undo_or_repeat_an_early_start(scheduler, simulation, is_one_transaction):
    scheduler.put_job("mail", "mail", TOMORROW)
    with atomic(True):
        assert scheduler.run_now("mail") == "queued"
        if is_one_transaction:
            scheduler.put_job("mail", "mail", TOMORROW)
    simulation.advance(hours=1)
    assert scheduler.sent == ["mail"]
    with atomic(True):
        assert scheduler.run_now("mail") == "finished"
        assert not scheduler.put_job("mail", "mail", TOMORROW)
        scheduler.run_now("mail")  # This one waits for the commit, and is refused there.
    simulation.advance(days=2)
    assert scheduler.sent == ["mail"]


@pytest.mark.parametrize("withdrawal", ["delete_job", "cancel"])
@pytest.mark.parametrize("by_itself", [True, False])
def test_withdrawal_between_a_handlers_put_and_its_commit(scheduler, simulation, withdrawal, by_itself):
    slots = []

    @scheduler.handler
    def poll(ctx):
        slots.append(ctx.slot)
        if len(slots) > 1:
            return
        with atomic(True):
            if by_itself:
                getattr(scheduler, withdrawal)("poll")
            scheduler.put_job("poll", "poll", TOMORROW)
            if not by_itself:
                user = threading.Thread(target=getattr(scheduler, withdrawal), args=["poll"], context=Context())
                user.start()
                user.join()

    scheduler.put_job("poll", "poll", At(NOW))
    simulation.advance(days=2)
    assert len(slots) == 1 + by_itself


@pytest.mark.parametrize("was_called", [False, True])
def test_rollback_does_not_call_a_job_withdrawn_whose_callback_a_test_has_run(scheduler, caplog, was_called):
    caplog.set_level(logging.INFO, "leaselib")
    with atomic(commits=False), TestCase.captureOnCommitCallbacks(execute=was_called):
        scheduler.enqueue("mail")
    assert ("has withdrawn" in caplog.text) == (not was_called)


# Many calls


def test_enqueue_after_a_rolled_back_savepoint_does_not_reread_the_earlier_calls(scheduler):
    row_count = 100
    spy = mock.patch.object(journal._Journal, "add", autospec=True, side_effect=journal._Journal.add)
    with spy as read, transaction.atomic():
        for row in range(row_count):
            with atomic(commits=row % 2 == 0):
                scheduler.enqueue("mail")
                scheduler.enqueue("mail")
        assert read.call_count <= row_count
        waiting = {job.name for job in scheduler.find_jobs()}
    assert len(waiting) == row_count
    assert {job.name for job in scheduler.find_jobs()} == waiting
