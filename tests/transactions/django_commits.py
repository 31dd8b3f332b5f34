"""The jobs of one commit, with a separate store. `test_django.py` runs this in its own process."""

import itertools
import os
import random
import re
import threading
import uuid
from contextlib import ExitStack
from functools import partial
from unittest import mock

import django
import pytest
from django.conf import settings
from django.db import transaction
from django.test import testcases

from leaselib import At, Scheduler, StoreError
from leaselib._leases.requests import UpdateJobMetadata
from leaselib.testing import Simulation

settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.db"}})
django.setup()


@pytest.fixture
def scheduler():
    scheduler = Scheduler(f"{os.environ['SHOP_STORE']}?namespace={uuid.uuid4().hex}")
    with scheduler.store:
        yield scheduler


def enqueue_rows(scheduler, rows):
    return [scheduler.enqueue("mail", kwargs={"row": row}) for row in rows]


def stored_rows(scheduler):
    """Return the rows in the order in which instances find their jobs."""
    jobs = sorted(scheduler.store.find_jobs(handler="mail"), key=lambda job: (job.schedule.when, job.name))
    return [job.kwargs["row"] for job in jobs]


def after_writes(scheduler, count, action):
    """Call a function when this many batches of jobs have been written, before the reply to the last one arrives."""
    send, writes = scheduler.store.send_batch, itertools.count(1)

    def send_and_act(batch, timeout):
        responses = send(batch, timeout)
        is_write = batch and isinstance(batch[0], UpdateJobMetadata) and batch[0].job.startswith("mail:")
        if is_write and next(writes) == count:
            action()
        return responses

    return mock.patch.object(scheduler.store, "send_batch", send_and_act)


@pytest.mark.parametrize("seed", range(int(os.environ.get("SHOP_SEEDS", "15"))))
def test_random_transaction_stores_what_plain_callbacks_would(scheduler, seed):
    def play(enqueue, read):
        """Return the jobs that each of the site's own callbacks finds, and those that exist in the end."""
        chance, rows, found = random.Random(seed), itertools.count(), []

        def fill(depth):
            steps = {"job": 8, "jobs": 1, "callback": 1, "raising": 0.1, "release": 4, "rollback": 3, "no savepoint": 1}
            for step in chance.choices(list(steps), list(steps.values()), k=chance.randint(1, 6)):
                if step == "callback":
                    transaction.on_commit(lambda: found.append(read()))
                elif step == "raising":
                    transaction.on_commit(lambda: 1 / 0, robust=chance.random() < 0.5)
                elif step == "jobs":
                    for _ in range(chance.choice([12, 12, 110])):
                        enqueue(next(rows))
                elif step == "job" or depth == 3:
                    enqueue(next(rows))
                else:
                    with transaction.atomic(savepoint=step != "no savepoint"):
                        fill(depth + 1)
                        transaction.set_rollback(step == "rollback")

        for _ in range(2):
            try:
                with transaction.atomic():
                    fill(0)
                    transaction.set_rollback(chance.random() < 0.1)
            except ZeroDivisionError:
                found.append("raised")
        return [*found, read()]

    plain = []
    expected = play(lambda row: transaction.on_commit(partial(plain.append, row)), plain.copy)
    assert play(lambda row: enqueue_rows(scheduler, [row]), partial(stored_rows, scheduler)) == expected


@pytest.mark.parametrize("savepoint", [False, True])
def test_import_takes_few_round_trips(scheduler, savepoint):
    counting = mock.patch.object(scheduler.store, "send_batch", wraps=scheduler.store.send_batch)
    with counting as send, transaction.atomic():
        for row in range(500):
            with transaction.atomic(savepoint=savepoint):
                enqueue_rows(scheduler, [row])
    assert send.call_count < 50
    assert stored_rows(scheduler) == list(range(500))


def test_large_jobs_go_in_smaller_batches(scheduler):
    counting = mock.patch.object(scheduler.store, "send_batch", wraps=scheduler.store.send_batch)
    with counting as send, transaction.atomic():
        for row in range(80):
            scheduler.enqueue("mail", kwargs={"row": row, "text": "x" * 14_000})
    assert 200_000 < max(len(repr(call.args[0])) for call in send.call_args_list) < 300_000
    assert stored_rows(scheduler) == list(range(80))


def test_jobs_between_the_sites_callbacks_share_a_batch(scheduler):
    counting = mock.patch.object(scheduler.store, "send_batch", wraps=scheduler.store.send_batch)
    with counting as send, transaction.atomic():
        for first in range(0, 200, 10):
            enqueue_rows(scheduler, range(first, first + 10))
            transaction.on_commit(lambda: None)
    assert send.call_count < 100
    assert stored_rows(scheduler) == list(range(200))


def test_jobs_start_in_the_order_of_the_calls(scheduler):
    started, all_started = [], threading.Event()

    @scheduler.handler(max_workers=1, jitter=0)
    def mail(row):
        started.append(row)
        if len(started) == 320:
            all_started.set()

    with scheduler:
        for rows in (range(5), range(5, 300), range(300, 320)):
            with transaction.atomic():
                enqueue_rows(scheduler, rows)
        assert all_started.wait(60)
    assert started == list(range(320))


def test_adjacent_jobs_go_to_their_own_stores(scheduler):
    other = Scheduler("memory://")
    with transaction.atomic():
        enqueue_rows(scheduler, [0, 1])
        enqueue_rows(other, [2])
        enqueue_rows(scheduler, [3])
    assert (stored_rows(scheduler), stored_rows(other)) == ([0, 1, 3], [2])


def test_captured_callbacks_store_only_their_own_jobs(scheduler):
    with transaction.atomic():
        enqueue_rows(scheduler, [0])
        with testcases.TestCase.captureOnCommitCallbacks(execute=True) as callbacks:
            enqueue_rows(scheduler, [1, 2])
        assert (len(callbacks), stored_rows(scheduler)) == (2, [1, 2])
    assert sorted(stored_rows(scheduler)) == [0, 1, 2]


def test_lost_reply_to_a_batch_stores_each_job_once(scheduler):
    hang_up = mock.Mock(side_effect=StoreError("It hung up.", transient=True))
    with after_writes(scheduler, 1, hang_up), transaction.atomic():
        enqueue_rows(scheduler, range(250))
    assert hang_up.called
    assert stored_rows(scheduler) == list(range(250))


@pytest.mark.parametrize("error", [StoreError("It is full."), SystemExit(1), KeyboardInterrupt()], ids=repr)
@pytest.mark.parametrize(("count", "writes"), [(3, 1), (250, 1), (250, 2), (250, 3)])
def test_advice_after_a_failure_stores_each_job_once(scheduler, caplog, error, count, writes):
    failing = after_writes(scheduler, writes, mock.Mock(side_effect=error))
    with failing, pytest.raises(type(error)) as raised, transaction.atomic():
        names = enqueue_rows(scheduler, range(count))
    message = str(raised.value) if isinstance(error, StoreError) else caplog.text
    named = [row for row, name in enumerate(names) if name in message]
    for row in named:
        scheduler.put_job(names[row], "mail", At(scheduler.store.now()), kwargs={"row": row}, replace=False)
    later = enqueue_rows(scheduler, range(named[-1] + 1, count))
    assert (f"at least {len(later)}" in message) is bool(later)
    assert sorted(stored_rows(scheduler)) == list(range(count))


@pytest.mark.parametrize("error", [StoreError("It timed out."), SystemExit(1)], ids=repr)
def test_code_in_the_advice_repeats_no_job_that_has_run(caplog, error):
    scheduler, sent = Scheduler("memory://"), []
    scheduler.handler("mail")(lambda row, text: sent.append(row))
    with Simulation(scheduler) as simulation:
        failing = after_writes(scheduler, 1, mock.Mock(side_effect=error))
        with failing, pytest.raises(type(error)) as raised, transaction.atomic():
            names = [scheduler.enqueue("mail", kwargs={"row": row, "text": "x" * 14_000}) for row in range(40)]
        simulation.advance(minutes=1)
        assert 10 < len(sent) < 40  # Some of the named jobs have run, and some were never sent.
        message = f"{raised.value} {caplog.text}"
        code = re.search(r"call (scheduler\.put_job\(.*?\)) with", message)[1]
        for row, name in enumerate(names):
            if name in message:
                job = {"name": name, "handler": "mail", "when": simulation.now, "kwargs": {"row": row, "text": ""}}
                eval(code, {"scheduler": scheduler, "At": At, **job})
        simulation.advance(minutes=1)
    assert sorted(sent) == list(range(40))


def test_advice_stores_no_job_that_the_transaction_has_deleted():
    scheduler = Scheduler("memory://")
    with ExitStack() as outage, pytest.raises(StoreError) as raised, transaction.atomic():  # noqa: PT012
        scheduler.delete_job(deleted := scheduler.enqueue("mail"))
        kept = scheduler.enqueue("mail")
        outage.enter_context(mock.patch.object(scheduler.store, "send_batch", side_effect=StoreError("It is full.")))
    advice, _, rest = str(raised.value).partition("The transaction's change of")
    assert (kept in advice, deleted in advice, deleted in rest) == (True, False, True)


def count_in(message):
    """Return how many jobs a message names, plus the number of further ones that it gives."""
    further = re.search(r"at least (\d+)", message)
    return len(set(re.findall(r"mail:\w{32}", message))) + (int(further[1]) if further else 0)


@pytest.mark.parametrize("error", [StoreError("It is full."), SystemExit(1)], ids=repr)
@pytest.mark.parametrize("jobs_per_row", [1, 3])
def test_failure_counts_the_jobs_behind_other_callbacks(scheduler, caplog, error, jobs_per_row):
    def commit():
        with transaction.atomic():
            for row in range(60):
                with transaction.atomic():
                    transaction.on_commit(lambda: None)
                    enqueue_rows(scheduler, [row] * jobs_per_row)
                    transaction.set_rollback(row % 2 == 1)

    with after_writes(scheduler, 5, mock.Mock(side_effect=error)), pytest.raises(type(error)) as raised:
        commit()
    assert count_in(f"{raised.value} {caplog.text}") == (30 - 4) * jobs_per_row


def test_interruption_after_a_confirmed_write_counts_the_later_jobs(scheduler, caplog):
    def commit():
        with transaction.atomic():
            for row in range(20):
                enqueue_rows(scheduler, [row])
                transaction.on_commit(lambda: None)

    waking = mock.patch.object(type(scheduler._internals), "poll_stored_jobs", side_effect=SystemExit)
    with waking, pytest.raises(SystemExit):
        commit()
    assert (stored_rows(scheduler), count_in(caplog.text)) == ([0], 19)


def test_small_commit_takes_one_write(scheduler):
    second_write = mock.Mock()
    with after_writes(scheduler, 2, second_write), transaction.atomic():
        enqueue_rows(scheduler, range(10))
    assert not second_write.called
    assert stored_rows(scheduler) == list(range(10))


def test_stop_names_the_jobs_of_a_handler_that_it_cuts_off(scheduler, caplog):
    names, meeting = [], threading.Barrier(2, timeout=60)

    @scheduler.handler(jitter=0)
    def newsletter():
        with transaction.atomic():
            names.extend(enqueue_rows(scheduler, range(30)))
        meeting.wait()

    with after_writes(scheduler, 1, lambda: (meeting.wait(), meeting.wait())), scheduler:
        scheduler.enqueue(newsletter)
        meeting.wait()  # The batch has no reply yet.
        scheduler.stop(0)
        meeting.wait()
        meeting.wait()  # The handler has ended.
    assert [name for name in names if name in caplog.text] == names
    assert stored_rows(scheduler) == list(range(30))


def change_row(scheduler, key, row):
    """Put a job for a row, or delete the job if the row is None."""
    if row is None:
        scheduler.delete_job(f"mail:{key}")
    else:
        scheduler.put_job(f"mail:{key}", "mail", At("2100-01-01 00:00Z"), kwargs={"row": row})


@pytest.mark.parametrize("seed", range(int(os.environ.get("SHOP_SEEDS", "15"))))
def test_random_changes_leave_what_plain_callbacks_would(scheduler, seed):
    def play(change, enqueue, read):
        chance, rows = random.Random(seed), itertools.count()

        def fill(depth):
            steps = {"put": 6, "delete": 3, "enqueue": 1, "callback": 1, "release": 3, "rollback": 3}
            for step in chance.choices(list(steps), list(steps.values()), k=chance.randint(1, 6)):
                if step == "callback":
                    transaction.on_commit(list)
                elif step == "enqueue":
                    enqueue(next(rows))
                elif step in {"put", "delete"} or depth == 3:
                    change(chance.randrange(8), None if step == "delete" else next(rows))
                else:
                    with transaction.atomic():
                        fill(depth + 1)
                        transaction.set_rollback(step == "rollback")

        found = []
        for _ in range(3):
            with transaction.atomic():
                fill(0)
            found.append(sorted(row for row in read() if row is not None))
        return found

    plain = {}

    def change_plainly(key, row):
        transaction.on_commit(partial(plain.update, {key: row}))

    expected = play(change_plainly, lambda row: change_plainly(f"enqueued {row}", row), plain.values)
    enqueue = partial(enqueue_rows, scheduler)
    assert play(partial(change_row, scheduler), lambda row: enqueue([row]), partial(stored_rows, scheduler)) == expected


@pytest.mark.parametrize("savepoint", [False, True])
def test_puts_and_deletions_take_few_round_trips_after_the_commit(scheduler, savepoint):
    for rows, expected in [(range(250), list(range(250))), ([None] * 250, [])]:
        with mock.patch.object(scheduler.store, "send_batch", wraps=scheduler.store.send_batch) as send:
            with transaction.atomic():
                for key, row in enumerate(rows):
                    with transaction.atomic(savepoint=savepoint):
                        change_row(scheduler, key, row)
                send.reset_mock()
            assert send.call_count < 20
        assert sorted(stored_rows(scheduler)) == expected


def test_interruption_of_puts_names_the_first_job_in_doubt(scheduler, caplog):
    def put_rows():
        with transaction.atomic():
            for row in range(150):
                change_row(scheduler, row, row)

    with after_writes(scheduler, 2, mock.Mock(side_effect=SystemExit)), pytest.raises(SystemExit):
        put_rows()
    assert "change of 100 jobs, beginning with 'mail:50', may not be stored" in caplog.text
    assert set(range(50)) <= set(stored_rows(scheduler))


def test_retry_does_not_send_a_moved_job_twice():
    scheduler, rows = Scheduler("memory://"), []
    scheduler.handler("mail")(lambda row: rows.append(row))

    def lose_reply():
        simulation.advance(3)
        raise StoreError("The connection was lost.", transient=True)

    with Simulation(scheduler) as simulation:
        with after_writes(scheduler, 1, lose_reply), transaction.atomic():
            change_row(scheduler, 1, 1)
            assert scheduler.run_now("mail:1") == "queued"
        simulation.advance(60)
    assert rows == [1]


def test_retry_does_not_bring_back_a_time_that_a_later_put_has_replaced():
    scheduler, rows = Scheduler("memory://"), []
    scheduler.handler("mail")(lambda row: rows.append(row))

    def lose_reply():
        simulation.advance(3)
        raise StoreError("The connection was lost.", transient=True)

    with Simulation(scheduler, at=At("2030-01-01T00:01Z").when) as simulation:
        with (
            after_writes(scheduler, 2, partial(simulation.advance, 3)),  # An instance polls during the retry.
            after_writes(scheduler, 1, lose_reply),
            transaction.atomic(),
        ):
            for row in range(2):
                scheduler.put_job("mail:1", "mail", At(f"2030-01-01T00:0{row}Z"), kwargs={"row": row})
        simulation.advance(60)
    assert rows == [1]
