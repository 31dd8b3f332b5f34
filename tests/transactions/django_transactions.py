"""`enqueue` and `put_job` in each kind of Django transaction. `test_django.py` runs this in its own process."""

import asyncio
import json
import os
import threading
from contextlib import ExitStack, suppress
from datetime import UTC, datetime, timedelta
from unittest import mock

import django
import pytest
from django.conf import settings
from django.core.handlers.base import BaseHandler
from django.db import connection, connections, transaction
from django.test import TestCase

from leaselib import At, ConfigurationError, Every, Scheduler, StoreError, open_store
from leaselib._monitoring.single_job import read_view
from leaselib._operations.transactions import hosts
from leaselib._system.hosts.django.transactions import describe_database
from leaselib.testing import Simulation

SQLITE = "django.db.backends.sqlite3"
settings.configure(
    DATABASES={"default": json.loads(os.environ["SHOP_DATABASE"]), "other": {"ENGINE": SQLITE, "NAME": "other.db"}},
    INSTALLED_APPS=["leaselib.integrations.django"],
    LEASELIB={"URL": "memory://"},
)
django.setup()

from leaselib.integrations.django import _scheduler, _settings  # noqa: E402


def project_scheduler(**setting):
    with mock.patch.object(settings, "LEASELIB", setting):
        scheduler = _scheduler.ProjectScheduler(_settings.read_project_settings())
    scheduler.store.ping()
    return scheduler


@pytest.fixture
def joined():
    """A scheduler whose store is the default database."""
    return project_scheduler(DATABASE="default")


@pytest.fixture
def separate():
    return project_scheduler(URL=os.environ["SHOP_STORE"])


@pytest.fixture
def plain():
    return Scheduler(os.environ["SHOP_STORE"])


@pytest.fixture(params=["joined", "separate", "plain"])
def scheduler(request):
    return request.getfixturevalue(request.param)


@pytest.fixture
def autocommit_off():
    transaction.set_autocommit(False)
    yield
    transaction.rollback()
    transaction.set_autocommit(True)


def is_visible(scheduler, name):
    """Return whether other connections find a job. `scheduler.view` would also see this transaction's changes."""
    return read_view(scheduler.store._bind(), name) is not None


def test_job_is_stored_at_once_outside_a_transaction_without_connecting(scheduler):
    connection.close()
    assert is_visible(scheduler, scheduler.enqueue("welcome"))
    assert connection.connection is None


def test_job_gets_the_retention_of_its_handler(scheduler):
    scheduler.handler("welcome", retention="1h")(lambda: None)
    with transaction.atomic():
        names = [scheduler.enqueue("welcome"), scheduler.enqueue("welcome", retention=60)]
    assert [scheduler.get_job(name).retention for name in names] == [3600, 60]


def test_job_appears_at_the_outermost_commit_with_the_arguments_of_the_call(scheduler):
    users = [1]
    with transaction.atomic():
        with transaction.atomic():
            name = scheduler.enqueue("welcome", kwargs={"users": users})
        users.append(2)
        assert not is_visible(scheduler, name)
    assert scheduler.view(name).kwargs == {"users": [1]}


def test_savepoint_of_the_application_withdraws_only_its_own_jobs(scheduler):
    with transaction.atomic():
        first = transaction.savepoint_create()
        names = [scheduler.enqueue("welcome")]
        transaction.savepoint_rollback(first)
        names.append(scheduler.enqueue("welcome"))
        second = transaction.savepoint_create()
        for _ in range(2):
            transaction.on_commit(own_callback := mock.Mock())
            names.append(scheduler.enqueue("welcome"))
            transaction.savepoint_rollback(second)
        names.append(scheduler.enqueue("welcome"))
    assert [is_visible(scheduler, name) for name in names] == [False, True, False, False, True]
    assert own_callback.called  # Django keeps these.


def test_bad_arguments_raise_before_the_commit(scheduler):
    with transaction.atomic():
        with pytest.raises(ConfigurationError, match="must be a JSON value"):
            scheduler.enqueue("welcome", kwargs={"user": object()})
        with pytest.raises(ConfigurationError, match="Did you mean 'other'"):
            scheduler.enqueue("welcome", using="othr")
        assert connection.run_on_commit == []


def test_local_instance_looks_for_the_job_after_the_commit(scheduler):
    seen = []

    def poll(enqueued):
        seen.append(connection.in_atomic_block)

    with mock.patch.object(scheduler._internals, "poll_stored_jobs", poll), transaction.atomic():
        scheduler.enqueue("welcome")
    assert seen == [False]


def test_write_on_djangos_connection_wakes_the_instance_only_after_the_commit(joined):
    with mock.patch.object(joined._internals, "poll_stored_jobs") as poll, transaction.atomic():
        joined.enqueue("welcome", connection=connection)
        joined.enqueue("welcome", connection=connection.connection)
        joined.put_job("one", "welcome", At(in_seconds(0)), connection=connection)
        joined.put_jobs([("many", "welcome", At(in_seconds(0)))], connection=connection)
        assert not poll.called
    assert poll.call_count == 4


def url_of_default(**changes):
    return _settings.database_url("default", {"default": {**settings.DATABASES["default"], **changes}})


@pytest.mark.parametrize(
    "create",
    [
        lambda: project_scheduler(DATABASE="default"),
        lambda: project_scheduler(URL=url_of_default()),
        lambda: Scheduler(url_of_default()),
    ],
    ids=["DATABASE", "URL", "plain"],
)
def test_job_in_the_database_survives_an_earlier_callback_that_raises(create, monkeypatch):
    if connection.vendor == "sqlite":
        connection.ensure_connection()  # Django before 5.1 would pass the option on to sqlite3.
        monkeypatch.setitem(connection.settings_dict["OPTIONS"], "transaction_mode", "IMMEDIATE")
    scheduler = create()
    with suppress(ZeroDivisionError), transaction.atomic():
        transaction.on_commit(lambda: 1 / 0)
        name = scheduler.enqueue("welcome")
    assert is_visible(scheduler, name)


def test_store_that_may_be_elsewhere_does_not_join_the_transaction():
    changes = [{"NAME": "another"}]
    if connection.vendor == "postgresql":
        changes += [{"HOST": "localhost"}, {"PORT": 1}, {"USER": "jobs"}]
        changes += [{"OPTIONS": {name: "127.0.0.2"}} for name in ("hostaddr", "service", "assume_role")]
    with transaction.atomic(), mock.patch.dict(connection.settings_dict["OPTIONS"], transaction_mode="IMMEDIATE"):
        for change in changes:
            assert not open_store(url_of_default(**change))._is_in_database(describe_database(connection)), change


def test_failure_after_the_commit_names_the_job_and_its_handler(separate):
    outage = mock.patch.object(separate.store, "send_batch", side_effect=StoreError("It is down.", transient=True))
    with outage, pytest.raises(StoreError) as raised, transaction.atomic():
        name = separate.enqueue("welcome")
    assert f"job {name!r} of handler 'welcome' may not be stored" in str(raised.value)
    assert str(raised.value).endswith("It is down.")
    assert raised.value.transient


def test_calls_work_after_the_transactions_connection_was_closed():
    scheduler = Scheduler(url_of_default())
    with transaction.atomic():
        connection.close()
        assert scheduler.put_job("after closing", "welcome", At(in_seconds(0)))
        name = scheduler.enqueue("welcome")
    assert not is_visible(scheduler, name)


def test_using_names_the_transaction_that_counts(scheduler):
    with transaction.atomic(using="other"):
        following = scheduler.enqueue("welcome", using="other")
        unrelated = scheduler.enqueue("welcome")
        assert [is_visible(scheduler, following), is_visible(scheduler, unrelated)] == [False, True]
    assert is_visible(scheduler, following)


@pytest.mark.parametrize("aliases", [["other"], ["other", "default"], ["default", "other"]], ids="-".join)
def test_transaction_that_is_not_followed_gets_one_warning(scheduler, caplog, aliases):
    hosts._suggest_using.cache_clear()
    with transaction.atomic():  # After an earlier test's callback has raised, there is no warning until a commit.
        pass
    with ExitStack() as blocks:
        for alias in aliases:
            blocks.enter_context(transaction.atomic(using=alias))
        scheduler.enqueue("welcome")
        scheduler.enqueue("receipt")
    (warning,) = [message for message in caplog.messages if "using=" in message]
    assert "To wait for it, pass using='other'" in warning


def test_atomic_requests_on_both_databases_warn_only_if_no_transaction_is_followed(scheduler, caplog, monkeypatch):
    hosts._suggest_using.cache_clear()
    for database in settings.DATABASES.values():
        monkeypatch.setitem(database, "ATOMIC_REQUESTS", True)
    BaseHandler().make_view_atomic(lambda: scheduler.enqueue("welcome"))()
    assert "using=" not in caplog.text
    with transaction.atomic(using="other"):
        scheduler.enqueue("welcome")
    assert "using='other'" in caplog.text


def test_caller_that_chooses_its_transaction_gets_no_warning(scheduler, caplog):
    hosts._suggest_using.cache_clear()
    with transaction.atomic():
        scheduler.enqueue("welcome")
    with transaction.atomic(using="other"):
        scheduler.enqueue("welcome", using="other")
        scheduler.enqueue("welcome", using="default")
        with transaction.atomic():
            scheduler.enqueue("welcome", using="other")
            scheduler.enqueue("welcome", using="default")
            transaction.on_commit(lambda: scheduler.enqueue("welcome"))
    assert "using=" not in caplog.text


def test_store_in_a_database_of_its_own_follows_that_or_else_the_default_one():
    scheduler = project_scheduler(DATABASE="other")
    with transaction.atomic():
        after_default = scheduler.enqueue("welcome")
        with transaction.atomic(using="other"):
            in_own = scheduler.enqueue("welcome")
        assert [is_visible(scheduler, after_default), is_visible(scheduler, in_own)] == [False, True]
    assert is_visible(scheduler, after_default)


def test_connection_overrides_the_open_transaction():
    scheduler = project_scheduler(DATABASE="other")
    with transaction.atomic():
        name = scheduler.enqueue("welcome", connection=connections["other"])
        assert is_visible(scheduler, name)


def test_job_is_stored_at_once_with_autocommit_off(scheduler, autocommit_off):
    assert is_visible(scheduler, scheduler.enqueue("welcome"))


def test_atomic_with_autocommit_off_loses_no_job(joined, separate, autocommit_off):
    with transaction.atomic():
        at_once, in_transaction = separate.enqueue("welcome"), joined.enqueue("welcome")
    assert is_visible(separate, at_once)
    transaction.commit()
    assert is_visible(joined, in_transaction)


def test_async_view_stores_at_once(scheduler):
    async def view():
        return scheduler.enqueue("welcome")

    assert is_visible(scheduler, asyncio.run(view()))


def in_seconds(seconds):
    return datetime.now(UTC) + timedelta(seconds=seconds)


TOMORROW = At(in_seconds(86_400))


@pytest.fixture
def job(request):
    return request.node.name


def stored_kwargs(scheduler, name):
    """Return a job's arguments as other connections see them, or None if they find no job."""
    view = read_view(scheduler.store._bind(), name)
    return None if view is None else view.kwargs


CHANGES = {
    "put_job": (lambda scheduler, name: scheduler.put_job(name, "welcome", TOMORROW, kwargs={"v": 2}), {"v": 2}),
    "put_jobs": (lambda scheduler, name: scheduler.put_jobs([(name, "welcome", Every(days=1))]), {}),
    "delete_job": (lambda scheduler, name: scheduler.delete_job(name), None),
    "cancel": (lambda scheduler, name: scheduler.cancel(name) == [], None),
}
ACTIONS = {
    "reschedule": lambda scheduler, name: scheduler.reschedule(name, Every(days=1)),
    "run_now": lambda scheduler, name: scheduler.run_now(name),
}


@pytest.mark.parametrize("call", ACTIONS)
def test_action_on_a_job_that_is_deleted_meanwhile_keeps_the_other_jobs(separate, job, call, caplog):
    separate.put_job(job, "welcome", TOMORROW)
    with transaction.atomic():
        ACTIONS[call](separate, job)
        name = separate.enqueue("welcome")
        assert open_store(os.environ["SHOP_STORE"]).delete_job(job)
    assert [is_visible(separate, job), is_visible(separate, name)] == [False, True]
    assert "left out at the commit" in caplog.text


def test_callback_between_two_changes_of_a_job_keeps_its_place(scheduler, job):
    with transaction.atomic():
        for version in (1, 2):
            scheduler.put_job(job, "welcome", TOMORROW, kwargs={"v": version})
            if version == 1:
                transaction.on_commit(lambda: scheduler.pause(job))
    assert (scheduler.get_job(job).kwargs, scheduler.get_job(job).paused) == ({"v": 2}, True)


def test_callback_between_two_changes_of_a_job_follows_its_own_transaction():
    scheduler = Scheduler("memory://")

    def delete_and_roll_back():
        with transaction.atomic(using="other"):
            scheduler.delete_job("mail", using="other")
            transaction.set_rollback(True, using="other")

    with transaction.atomic():
        scheduler.put_job("mail", "welcome", TOMORROW, kwargs={"v": 1})
        transaction.on_commit(delete_and_roll_back)
        scheduler.put_job("mail", "welcome", TOMORROW, kwargs={"v": 2}, replace=False)
    assert stored_kwargs(scheduler, "mail") == {"v": 1}


@pytest.mark.parametrize("error", [ZeroDivisionError, SystemExit, KeyboardInterrupt])
def test_changes_are_written_although_a_callback_raises(scheduler, job, error):
    with pytest.raises(error), transaction.atomic():  # noqa: PT012
        scheduler.put_job(job, "welcome", TOMORROW, kwargs={"v": 1})
        transaction.on_commit(mock.Mock(side_effect=error))
        scheduler.put_job(job, "welcome", TOMORROW, kwargs={"v": 2})
    assert stored_kwargs(scheduler, job) == {"v": 2}


def test_later_calls_see_the_waiting_changes(scheduler, job):
    with transaction.atomic():
        assert scheduler.put_job(job, "welcome", TOMORROW, kwargs={"v": 1})
        assert not scheduler.put_job(job, "welcome", TOMORROW, replace=False)
        with suppress(KeyError), transaction.atomic():
            assert [scheduler.delete_job(job), scheduler.delete_job(job)] == [True, False]
            assert scheduler.get_job(job) is None
            raise KeyError
        assert scheduler.get_job(job).kwargs == {"v": 1}
    assert stored_kwargs(scheduler, job) == {"v": 1}


@pytest.mark.parametrize("call", CHANGES)
def test_outage_raises_inside_the_transaction(separate, job, call):
    outage = mock.patch.object(separate.store, "send_batch", side_effect=StoreError("down"))
    with transaction.atomic(), outage, pytest.raises(StoreError):
        CHANGES[call][0](separate, job)


def test_invalid_put_raises_inside_the_transaction_and_puts_nothing(scheduler, job):
    ended = Every(hours=1, end=in_seconds(-86_400))
    with transaction.atomic(), pytest.raises(ConfigurationError, match="no further slots"):
        scheduler.put_jobs([(job, "welcome", TOMORROW), ("ended", "welcome", ended)])
    assert not is_visible(scheduler, job)


def test_failed_put_after_the_commit_names_its_job(separate, job):
    outage = mock.patch.object(separate.store, "send_batch", side_effect=StoreError("down"))

    @transaction.atomic
    def view():
        separate.put_job(job, "welcome", TOMORROW)
        stack.enter_context(outage)

    with ExitStack() as stack, pytest.raises(StoreError, match="has committed") as caught:
        view()
    assert caught.value.job == job


def put_new(scheduler, name):
    scheduler.put_job(name, "welcome", At(in_seconds(0)))
    return name


def enqueue_new(scheduler, _):
    return scheduler.enqueue("welcome")


@pytest.mark.parametrize("create", [put_new, enqueue_new])
@pytest.mark.parametrize("method", ["delete_job", "cancel"])
def test_job_that_its_own_transaction_deletes_can_never_start(scheduler, job, create, method):
    seen = []
    with transaction.atomic():
        name = create(scheduler, job)
        transaction.on_commit(lambda: seen.append(is_visible(scheduler, name)))
        assert getattr(scheduler, method)(name) in (True, [])
    assert seen == [False]
    assert not is_visible(scheduler, name)


@pytest.mark.parametrize("call", ["put_job", "put_jobs"])
def test_put_on_the_store_warns_once_if_it_can_outrun_the_commit(job, call, caplog):
    def put(target, name, when):
        arguments = (f"{job}:{name}", "welcome", when)
        return target.put_job(*arguments) if call == "put_job" else target.put_jobs([arguments])

    hosts._suggest_scheduler.cache_clear()
    now = At(datetime.now(UTC))
    separate = project_scheduler(URL=os.environ["SHOP_STORE"])
    put(separate.store, "outside", now)
    with transaction.atomic():
        put(separate.store, "later", TOMORROW)
        put(separate, "deferred", now)
    assert "write at once" not in caplog.text
    with transaction.atomic():
        put(separate.store, "first", now)
        put(separate.store, "second", now)
    assert caplog.text.count("write at once") == 1


def test_job_that_the_transaction_has_locked_is_cancelled_without_a_wait(joined, caplog):
    has_started = threading.Event()

    @joined.handler
    def slow(ctx):
        has_started.set()
        ctx.sleep(60)

    name = joined.enqueue(slow, jitter=0)
    with joined:
        assert has_started.wait(30)
        with transaction.atomic():
            joined.pause(name, connection=connection)
            assert [run.job for run in joined.cancel(name)] == [name]
    assert "check whether the job is due again" not in caplog.text
    assert joined.store.runs(name)[0].error.startswith("cancelled by")


def test_extra_run_of_a_job_that_the_transaction_has_locked_names_the_cause(joined):
    with transaction.atomic():
        joined.put_job("locked", "welcome", Every(hours=1), connection=connection)
        with pytest.raises(StoreError, match="after the commit"):
            joined.store.run_now("locked")
        transaction.set_rollback(True)


def passes(test_case):
    test_case.setUpClass()
    result = test_case().defaultTestResult()
    test_case()(result)
    test_case.tearDownClass()
    test_case.doClassCleanups()
    return result.wasSuccessful()


@pytest.mark.parametrize("aliases", [("default", "other"), ("other", "default")], ids="-".join)
def test_test_case_leaves_no_job_that_two_of_its_databases_have_changed(aliases):
    scheduler = Scheduler("memory://")

    class Test(TestCase):
        databases = frozenset(aliases)

        def runTest(self):
            for version, alias in enumerate(aliases):
                scheduler.put_job("mail", "welcome", TOMORROW, kwargs={"v": version}, using=alias)

    assert (passes(Test), list(scheduler.find_jobs())) == (True, [])


def test_test_case_with_two_databases_gets_no_warning(caplog):
    hosts._suggest_using.cache_clear()

    class Test(TestCase):
        databases = frozenset(["default", "other"])

        def runTest(self):
            Scheduler("memory://").enqueue("welcome")

    assert passes(Test)
    assert "using=" not in caplog.text


def test_tries_follow_the_database_that_using_names():
    scheduler = Scheduler("memory://")
    scheduler.handler("mail", retry_on=ZeroDivisionError, retry_delay="1h")(lambda: 1 / 0)
    with Simulation(scheduler, raise_errors=False) as simulation:
        scheduler.enqueue("mail")
        simulation.advance(5)
        with transaction.atomic(using="other"):
            assert scheduler.waiting_tries(using="other").cancel() == 1
            transaction.set_rollback(True, using="other")
        assert len(scheduler.waiting_tries()) == 1
