"""At `max_runtime` or a cancellation, the function gets `Aborted`, and is killed five seconds later."""

import time

import pytest

from tests.support.processes import has_exited
from tests.support.waiting import until
from tests.system.subprocess_option.projects import MARKS

pytestmark = MARKS

MORE_JOBS = """
@handler(max_runtime=6, retry_on=Aborted, retry_delay=3600)
def hang():
    try:
        wait_for_go()
    except Aborted as error:
        notice.enqueue(error.reason)
        raise

@handler()
def stubborn():
    while True:
        with contextlib.suppress(BaseException):
            wait_for_go()

@handler()
def query(url):
    import psycopg
    psycopg.connect(url, autocommit=True).execute("SELECT pg_sleep(600)")

class Interrupting(logging.StreamHandler):
    def format(self, record):
        signal.raise_signal(signal.SIGVTALRM)
        return "logged"

@handler()
def interrupt_logging():
    log.addHandler(Interrupting())
    log.warning("Working")
    note("continued")

@contextlib.contextmanager
def interrupted_commit():
    with transaction():
        yield
        signal.raise_signal(signal.SIGVTALRM)

@handler(around=interrupted_commit)
def return_in_time():
    insert("all")

@scheduler.handler
def later():
    pass

def slow_store(frame, event, _):
    if event == "call" and frame.f_code.co_name == "write_from":
        time.sleep(0.1)

@handler()
def commit_in_a_loop(swallows):
    sys.setprofile(slow_store)  # The function spends most of its time between a commit and its job.
    for number in range(100_000):
        with contextlib.suppress(Exception if swallows else ()), transaction():
            insert("row")
            later.using(delay=3600).enqueue()
        if number == 1:
            note(f"started {os.getpid()}")
"""


def test_function_cleans_up_at_its_limit_and_the_traceback_shows_where_it_was(served):
    project = served("script")
    job = project.enqueue("hang")
    (run,) = until(lambda: [run for run in project.client.store.runs(job) if run.ended_at], within_s=60)
    assert project.client.view(job).state == "waiting"  # For its next try.
    assert (run.status, run.attempt) == ("failed", 1)
    assert run.error.startswith(f"Aborted: Attempt 1 of job {job!r} should stop: it ran longer than max_runtime.")
    assert "in wait_for_go" in run.traceback
    until(lambda: "timeout" in project.notes(), "the job that the clean-up has enqueued")


def test_function_that_goes_on_is_killed_after_five_seconds(served):
    project = served("script")
    job, child = project.enqueue("stubborn"), project.started()
    cancelled_s = time.monotonic()
    project.client.cancel(job)
    run = project.ended(job)
    assert time.monotonic() - cancelled_s >= 5
    assert has_exited(child)
    assert (run.status, run.attempt, project.children()) == ("failed", 1, [child, child])
    assert "ignored the request to stop" not in project.log()


@pytest.mark.parametrize("host", ["script", "django", "flask"])
def test_catching_aborted_gives_neither_a_success_nor_a_commit(served, host):
    project = served(host)
    job = project.enqueue("swallow")
    project.started()
    project.client.cancel(job)
    assert (project.ended(job).status, project.rows()) == ("failed", [])
    assert project.notes()[1:] == ["caught True cancelled"]


def test_waiting_query_is_cancelled(served):
    psycopg = pytest.importorskip("psycopg")
    from tests.support.servers.postgres_servers import postgres_server

    project = served("script")
    with postgres_server() as server, psycopg.connect(server.url(), autocommit=True) as connection:

        def is_waiting():
            return connection.execute("SELECT FROM pg_stat_activity WHERE wait_event = 'PgSleep'").rowcount > 0

        job = project.enqueue("query", url=server.url())
        until(is_waiting, "the query", within_s=60)
        project.client.cancel(job)
        assert project.ended(job).status == "failed"
        assert not is_waiting()


def test_logging_does_not_swallow_aborted(served):
    project = served("script")
    assert project.run("interrupt_logging").error.startswith("Aborted")
    assert "continued" not in project.notes()


def test_function_that_has_returned_succeeds_with_the_commit_of_its_around(served):
    project = served("script")
    assert (project.run("return_in_time").status, project.rows()) == ("success", ["all"])


@pytest.mark.parametrize(
    ("host", "function"),
    [
        ("django", "set_autocommit"),  # The first step after COMMIT.
        ("django", "write_from"),
        ("django", "callback"),
        ("flask", "note_commit"),
        ("flask", "write_from"),
    ],
)
def test_interruption_after_a_commit_loses_no_job(served, host, function):
    project = served(host)
    assert project.run("interrupt_commit", function=function).error.startswith("Aborted")
    until(lambda: {"first", "second"} <= set(project.notes()), "both jobs")
    assert project.rows() == ["committed"]
    assert "continued" not in project.notes()
    assert ("callback" in project.notes()) == (host == "django" and function != "callback")


def test_flush_before_a_commit_is_interrupted(served):
    project = served("flask")
    assert project.run("interrupt_commit", function="_prepare_impl").error.startswith("Aborted")
    assert (project.rows(), project.notes()) == ([], [])


@pytest.mark.parametrize("swallows", [False, True])
@pytest.mark.parametrize("host", ["django", "flask"])
def test_loop_of_commits_is_interrupted_or_killed_with_a_job_for_each_row(served, host, swallows):
    project = served(host)
    earlier = {one.name for one in project.client.find_jobs(handler="later")}
    job = project.enqueue("commit_in_a_loop", swallows=swallows)
    project.started()
    project.client.cancel(job)
    project.ended(job)
    stored = {one.name for one in project.client.find_jobs(handler="later")} - earlier
    assert len(project.rows()) == len(stored) > 1
