"""Python, the commands, the dashboard and the metrics agree on which pauses stop a job, and each resume ends one."""

from datetime import timedelta
from itertools import combinations

import pytest
from prometheus_client import CollectorRegistry

from leaselib import At, Every
from leaselib.cli import run_command
from leaselib.integrations.prometheus import StoreCollector
from tests.support.operators.cli import CommandResult
from tests.support.operators.dashboard import forms_for
from tests.support.operators.dashboard_site import running_site
from tests.support.operators.interruptions import cut_off

WORDS = {"own": ["digest"], "handler": ["--handler", "mail"], "all": ["--yes"]}
WARNINGS = {"own": "stay paused: 'digest'", "handler": "--handler=mail", "all": "pause of all jobs"}
COMBINATIONS = [kinds for size in range(4) for kinds in combinations(WORDS, size)]


@pytest.fixture
def site():
    with running_site() as site:
        yield site


@pytest.fixture
def command(site, capsys):
    def run(*words):
        result = CommandResult(run_command(list(words), "sqlite:///jobs.db", site.store), *capsys.readouterr())
        assert result.code == 0, result
        return result

    return run


def flat(text):
    return " ".join(text.split())


def assert_paused_by(kinds, site, command):
    expected = tuple(kind in kinds for kind in WORDS)
    own, handler, everything = expected
    view, stored = site.scheduler.view("digest"), site.scheduler.get_job("digest")
    assert (view.has_own_pause, bool(view.handler_paused), bool(view.all_jobs_paused)) == expected
    assert (stored.paused, stored.all_jobs_paused) == (own or handler, everything)
    assert [job.name for job in site.store.find_jobs(state="paused")] == ["digest"] * any(expected)

    (job,) = command("status", "digest", "--json").json()["jobs"]
    assert tuple(bool(job[key]) for key in ("paused", "handler_paused", "all_jobs_paused")) == (
        any(expected),
        *expected[1:],
    )
    for text in (command("status", "digest").out, site.open("/job?name=digest").text):
        assert tuple(f"because-{kind}" in text for kind in WORDS) == expected
    for text in (command("handlers").out, site.open("/handlers").text):
        assert ("because-handler" in text, "because-all" in text) == (handler, everything)

    registry = CollectorRegistry()
    StoreCollector(site.store, registry)
    gauges = {sample.name: sample.value for metric in registry.collect() for sample in metric.samples}
    assert (gauges["leaselib_handler_paused"], gauges["leaselib_job_paused"]) == (handler or everything, everything)


@pytest.mark.slow
@pytest.mark.parametrize("kinds", COMBINATIONS, ids="+".join)
@pytest.mark.parametrize("order", [1, -1])
@pytest.mark.parametrize("is_new", [False, True])
def test_all_views_agree_while_pauses_begin_and_end(site, command, kinds, order, is_new):
    site.advance(minutes=1)  # A slot at the very moment of a resume would run.
    if not is_new:
        site.store.put_job("digest", "mail", Every(minutes=10))
    for kind in kinds[::order]:
        if kind == "own":
            site.store.put_job("digest", "mail", Every(minutes=10))
        command("pause", *WORDS[kind], "--reason", f"because-{kind}")
    site.store.put_job("digest", "mail", Every(minutes=10))
    remaining, ended = list(kinds), None
    while remaining:
        site.advance(minutes=10)
        assert_paused_by(remaining, site, command)
        assert "digest" not in site.done
        ended = remaining.pop(0 if order == 1 else -1)
        warnings = flat(command("resume", *WORDS[ended]).err)
        # The resume of a handler reads no job, so it cannot name one that has its own pause.
        assert all(WARNINGS[kind] in warnings for kind in remaining if (ended, kind) != ("handler", "own"))
    site.advance(minutes=10)
    assert_paused_by((), site, command)
    assert site.done.count("digest") == (2 if ended == "all" else 1)  # Only a pause of all jobs is caught up.


@pytest.mark.parametrize(
    ("action", "until", "said"),
    [("pause", None, "is unfinished"), ("pause", "2h", "is unfinished"), ("resume", None, "Some jobs still wait")],
)
def test_status_names_the_command_that_finishes_an_interrupted_action(site, command, action, until, said):
    end = site.store.now() + timedelta(hours=2) if until else None
    if action == "resume":
        site.store.pause()
    with cut_off(site.store, after_writes=2):
        site.store.pause(until=until) if action == "pause" else site.store.resume()
    line = flat(command("status").out).partition(said)[2]
    _program, *words = (word for word in line.split("`")[1].split() if "://" not in word)
    command(*words)
    assert said not in flat(command("status").out)
    pause = site.scheduler.view("bill").paused
    assert pause.until == end if action == "pause" else pause is None


def test_finished_jobs_can_be_deleted_during_a_pause_of_all_jobs_unless_they_have_their_own(site, command):
    kept, _ = (site.scheduler.enqueue("mail") for _ in range(2))
    site.advance(minutes=1)
    site.store.pause(kept)
    site.store.pause()
    command("delete", "--finished", "--yes")
    assert [job.name for job in site.store.find_jobs()] == [kept]


def test_job_that_is_written_back_during_a_pause_of_all_jobs_runs_afterwards(site):
    site.advance(minutes=1)
    site.store.put_job("digest", "mail", Every(minutes=10))
    site.store.pause()
    site.store.put_job("digest", "mail", Every(minutes=10), paused=site.store.get_job("digest").paused)
    site.store.resume()
    site.advance(minutes=10)
    assert site.done == ["digest"]


def test_pause_of_a_handler_warns_of_a_job_in_code_with_its_name(site, command):
    assert "does not stop the job 'bill' in code" in flat(command("pause", "--handler", "bill").err)
    assert command("pause", "--handler", "mail").err == ""


def test_pages_count_and_promise_only_what_a_pause_of_all_jobs_stops(site):
    site.scheduler.add(lambda: None, At(site.store.now() + timedelta(minutes=1)), name="backfill")
    site.advance(minutes=2)
    site.store.pause()
    site.store.put_jobs((name, "mail", Every(days=1)) for name in ("held", "tried"))
    site.store.resume("tried")
    page = site.open("/?filter=paused")
    assert "Paused 3" in page.text
    assert "name=tried" not in page.body
    assert "Exempt from this pause: tried." in page.text
    assert page.text.count("when resumed") == 2  # The finished one-off in code has no run to come.
    assert "this run starts anyway" in forms_for(site.open(), "run")[0]


def test_resume_of_a_prefix_says_that_it_exempts_new_jobs_and_how_to_undo_that(site, command):
    site.store.put_job("digest:old", "mail", Every(minutes=10))
    command("pause", "--prefix", "digest:", "--yes")
    site.store.pause()
    assert "now exempt from the pause of all jobs" in flat(command("resume", "--prefix", "digest:").out)
    site.store.put_job("digest:new", "mail", Every(minutes=10))
    assert not site.scheduler.view("digest:new").paused
    site.store.pause()
    assert site.scheduler.view("digest:new").paused
