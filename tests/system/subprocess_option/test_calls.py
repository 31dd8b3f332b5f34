"""A call in a subprocess has the effects and the outcome that it would have in a thread."""

import pytest

from tests.support.waiting import until
from tests.system.subprocess_option.projects import MARKS

pytestmark = MARKS
each_host = pytest.mark.parametrize("host", ["script", "django", "flask"])

MORE_JOBS = """
import enum

class Size(enum.StrEnum):
    LARGE = "large"

@handler()
def measure(size: Size):
    return size is Size.LARGE

@handler()
def end(how):
    if how == "unstorable":
        return object()
    if how == "terminates":
        for _ in range(50):  # The signal often arrives before the fork has run any code.
            if (fork := os.fork()) == 0:
                time.sleep(600)
            os.kill(fork, signal.SIGTERM)
            os.waitpid(fork, 0)
        program = subprocess.Popen(["sleep", "600"])
        program.terminate()
        return program.wait()
    if how == "crash at exit":
        import atexit
        atexit.register(os.kill, os.getpid(), signal.SIGKILL)
        return "done"
    sys.exit(how)
"""


@each_host
def test_around_result_enqueue_and_logs_work(served, host):
    project = served(host)
    run = project.run("book", text=host)
    assert (run.status, project.rows()) == ("success", [host])
    assert run.result["pid"] != project.process.pid
    until(lambda: host in project.notes(), "the enqueued job")
    assert project.notes() == [f"around {run.job} 1 {run.result['pid']} False", host]
    assert sum(line.message == f"Booked {host}" for line in run.logs) == 1
    (logged,) = (line for line in project.log().splitlines() if f"Booked {host}" in line)
    assert logged[:4].isdecimal(), "The worker's format begins with the date."
    assert f"printed {host}" in project.log()


@each_host
def test_job_in_code_gets_a_process(served, host):
    project = served(host)
    store = project.client.store
    until(lambda: project.client.view("periodic"), "the worker", within_s=60)
    store.run_now("periodic", wait=30)
    run = until(lambda: next((run for run in store.runs("periodic") if run.ended_at), None), within_s=60)
    assert (run.status, project.rows()) == ("success", ["periodic"])
    assert run.result != project.process.pid


@each_host
def test_retry_on_sees_the_cause_and_around_rolls_back(served, host):
    project = served(host)
    run = project.run("fail", kind="outage")
    assert (run.error.splitlines()[0].startswith("ValueError: not sent"), project.rows()) == (True, [])
    assert project.notes().count("called") == 2
    assert ("failed" in project.notes()) == (host == "script")  # A script's jobs follow no transaction.
    assert "ConnectionError: refused\n\nThe above exception was the direct cause" in run.traceback
    assert 'in fail\n    raise ValueError("not sent")' in run.traceback
    assert "leaselib/_" not in run.traceback


@each_host
def test_discard_on_matches_a_class_that_cannot_be_imported(served, host):
    project = served(host)
    run = project.run("fail", kind="discarded")
    assert (run.status, run.error) == ("failed", "Unimportable: 'gone'")
    until(lambda: any(run.job in line and "reason=discarded" in line for line in project.log().splitlines()))
    assert project.notes().count("called") == 1


@pytest.mark.parametrize(
    ("how", "status", "result", "has_result_error"),
    [
        (0, "success", None, False),
        (3, "failed", None, False),
        ("unstorable", "success", None, True),
        ("terminates", "success", -15, False),
        ("crash at exit", "success", "done", False),
    ],
)
def test_outcome_is_that_of_the_function(served, how, status, result, has_result_error):
    run = served("script").run("end", how=how)
    assert (run.status, run.attempt, run.result, bool(run.result_error)) == (status, 1, result, has_result_error)


def test_parameter_gets_the_member_of_its_enum(served):
    assert served("script").run("measure", size="large").result is True


@pytest.mark.parametrize("kind", ["returns", "raises", "unstorable", "hangs"])
def test_django_task_reports_its_result(served, kind):
    project = served("django")
    project.python(f"import django; django.setup(); from shop.tasks import export; export.enqueue({kind!r})")
    if kind == "hangs":
        project.started()
        (job,) = project.client.find_jobs(handler="shop.tasks.export", state="running")
        project.client.cancel(job.name)
    (finished,) = until(lambda: [note for note in project.notes() if "finished" in note], within_s=60)
    _, status, value, error = finished.split(" ", 3)
    assert project.rows() == [kind] * (2 if kind == "raises" else 1)
    if kind == "returns":
        assert (status, error) == ("SUCCESSFUL", "None")
        assert int(value) != project.process.pid
    else:
        assert status == "FAILED"
        assert error.startswith({"raises": "OSError('attempt 2')", "unstorable": "None", "hangs": "Aborted("}[kind])
