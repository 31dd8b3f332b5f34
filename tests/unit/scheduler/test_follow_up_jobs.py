"""The end of a handler ends the default jitter of the jobs that it has enqueued, unless that would flood the store."""

import threading
from contextlib import contextmanager
from unittest import mock

import pytest

from leaselib import At, Scheduler
from tests.support.waiting import until


@contextmanager
def watching(scheduler):
    """Start a scheduler, and yield the jobs whose jitter it has ended, and the hints that it has sent."""
    prompt, hints = [], []
    with scheduler:
        scheduler._internals.launcher.start_if_pending()
        engine = scheduler._internals.launcher.runtime
        end_jitter = engine.end_jitter

        def record(name, slot_ms):
            prompt.append(name)
            end_jitter(name, slot_ms)

        with (
            mock.patch.object(engine, "end_jitter", record),
            mock.patch.multiple(scheduler.store, _has_hints=True, _send_hints=hints.extend),
        ):
            yield prompt, hints


def start_now(scheduler, handler, **kwargs):
    """Store a job whose jitter has passed."""
    scheduler.put_job("first", handler, At("2020-01-01T00:00Z"), kwargs=kwargs)


def test_each_step_of_a_chain_is_prompt_and_needs_no_hint():
    scheduler, names, has_ended = Scheduler("memory://"), [], threading.Event()

    @scheduler.handler
    def step(left):
        if left:
            names.append(step.enqueue(left - 1))
        else:
            has_ended.set()

    with watching(scheduler) as (prompt, hints):
        start_now(scheduler, "step", left=3)
        until(lambda: has_ended.is_set() and len(prompt) == 3)
    assert (set(prompt), hints) == (set(names), [])


@pytest.mark.parametrize("fails", [False, True])
def test_jitter_lasts_until_the_handler_has_ended(fails):
    scheduler, names, may_end = Scheduler("memory://"), [], threading.Event()
    scheduler.handler("mail")(lambda: None)

    @scheduler.handler
    def order():
        scheduler.enqueue("mail", delay="1h")
        names.append(scheduler.enqueue("mail"))
        may_end.wait(10)
        assert not fails

    with watching(scheduler) as (prompt, _):
        start_now(scheduler, "order")
        until(lambda: names)
        assert prompt == []
        may_end.set()
        assert until(lambda: prompt) == names


@pytest.mark.parametrize("runs_here", [False, True])
def test_job_is_prompt_only_when_its_callers_result_is_stored(runs_here):
    scheduler, results = Scheduler("memory://"), []
    if runs_here:
        scheduler.handler("mail")(lambda: None)

    @scheduler.handler
    def order():
        scheduler.enqueue("mail")
        return "paid"

    start_promptly = scheduler._internals.start_promptly

    def read_result_first(jobs, caller):
        results.append(scheduler.store.runs("first")[0].result)
        start_promptly(jobs, caller)

    with mock.patch.object(scheduler._internals, "start_promptly", read_result_first), watching(scheduler) as seen:
        start_now(scheduler, "order")
        until(lambda: any(seen))
    assert results == ["paid"]


def test_backlog_of_jobs_that_enqueue_needs_no_further_thread():
    scheduler, threads = Scheduler("memory://", max_workers=1), []

    @scheduler.handler
    def order():
        scheduler.enqueue("mail")
        threads.append(threading.current_thread())

    for number in range(20):
        scheduler.put_job(f"order:{number}", "order", At("2020-01-01T00:00Z"))
    with watching(scheduler):
        until(lambda: len(threads) == 20)
    assert len(set(threads)) == 1


def test_job_that_enqueues_several_lets_the_other_workers_help():
    scheduler = Scheduler("memory://")
    mail = scheduler.handler("mail")(lambda: None)
    scheduler.handler("newsletter")(lambda: [mail.enqueue() for _ in range(3)])
    with watching(scheduler) as (prompt, hints):
        start_now(scheduler, "newsletter")
        until(lambda: len(hints) == len(prompt) == 3)


def test_job_in_code_sends_a_hint_for_a_handler_that_runs_elsewhere():
    scheduler, names = Scheduler("memory://"), []

    @scheduler.every(days=1)
    def nightly():
        names.append(scheduler.enqueue("export"))

    with watching(scheduler) as (prompt, hints):
        scheduler.run_now("nightly")
        (hint,) = until(lambda: hints)
    assert names[0] in hint
    assert prompt == []


@pytest.mark.parametrize("call", ["enqueue", "put_job"])
@pytest.mark.parametrize("arguments", [{}, {"order": 7, "states": ("paid", "sent")}])
def test_job_that_enqueues_itself_with_the_same_arguments_keeps_its_jitter(call, arguments):
    scheduler, others = Scheduler("memory://"), []
    scheduler.handler("other")(lambda **kwargs: None)

    @scheduler.handler
    def poll(**kwargs):
        if others:
            return
        if call == "enqueue":
            poll.enqueue(**dict(reversed(arguments.items())))
        else:
            scheduler.put_job("again", "poll", At(scheduler.store.now()), kwargs=arguments)
        others.append(scheduler.enqueue("other", kwargs=arguments))

    with watching(scheduler) as (prompt, hints):
        start_now(scheduler, "poll", **arguments)
        until(lambda: prompt)
    assert prompt == others
    assert [hint for hint in hints if others[0] not in hint] == []
