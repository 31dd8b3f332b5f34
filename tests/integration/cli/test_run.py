"""The `run` command."""

from contextlib import closing

import pytest

from leaselib import (
    At,
    Scheduler,
    SQLiteStore,
    open_store,
)
from leaselib._operations.manual_runs.dead_runs import current_follower
from tests.support.cluster import CLUSTER_STORES
from tests.support.schedulers.fast_polling import override_timing
from tests.support.waiting import until

SERVER_MARKS = [pytest.mark.system, pytest.mark.slow]


@pytest.fixture(
    params=["sqlite", pytest.param("redis", marks=SERVER_MARKS), pytest.param("postgres", marks=SERVER_MARKS)]
)
def url(request, tmp_path):
    """Return the URL of a store with one running instance, whose jobs run only on request."""
    with CLUSTER_STORES[request.param](tmp_path) as url, closing(open_store(url)) as store:
        scheduler = Scheduler(store, runner="app-1", heartbeat=0.5)
        override_timing(scheduler, action_poll_interval_ms=50)
        scheduler.every(days=36_500, name="succeeds")(lambda: "done")
        scheduler.every(days=36_500, name="waits")(lambda ctx: ctx.sleep(60))

        @scheduler.every(days=36_500)
        def fails():
            raise ValueError("no\x1b[2J")

        with scheduler:
            until(lambda: any(instance.jobs for instance in store.instances()), "the instance to register")
            yield url


def test_prints_outcome_and_result_even_while_paused(cli, url):
    assert cli("pause", url).code == 0
    result = cli("run", url, "succeeds", "--wait", "20")
    assert result.code == 0
    assert "attempt 1 started on app-1: manual" in result.out
    assert "success after" in result.out
    assert 'result: "done"' in result.out
    result = cli("run", url, "succeeds", "--json")
    assert (result.code, result.json()["result"]) == (0, "done")
    assert 'result: "done"' in cli("runs", url, "succeeds", "--attempts").out
    result = cli("run", url, "fails")
    assert result.code == 1
    assert r"ValueError: no\x1b[2J" in result.out


def test_detached_run_blocks_another_and_can_be_cancelled(cli, url):
    started = cli("run", url, "waits", "--detach", "--json")
    assert started.code == 0
    second = cli("run", url, "waits", "--wait", "0.5")
    assert second.code == 1
    assert "already running" in second.err
    assert cli("cancel", url, "waits", started.json()["slot"], "--actor", "ann").code == 0
    with closing(open_store(url)) as store:
        (run,) = until(lambda: [run for run in store.runs("waits") if run.status == "failed"], "the run to fail")
    assert run.error == "cancelled by ann"


def test_fails_without_running_instance(cli, db):
    db.add_run()
    result = cli("run", db.url, "sync")
    assert result.code == 1
    assert "No running instance has job 'sync'" in result.err
    assert f"check {db.url}` to test the store" in result.err


@pytest.mark.parametrize("output_format", [[], ["--json"]])
@pytest.mark.parametrize(("ending", "code"), [("success", 0), ("failed", 1), ("interrupted", 1), ("deleted", 1)])
def test_only_success_exits_zero(cli, db, monkeypatch, ending, code, output_format):
    run = db.store.get("sync", db.add_run("sync", "running", lease=1))

    def end_run(seconds):
        if ending == "interrupted":  # A backup finds the expired lease, and no attempts are left.
            db.store.claim("sync", run.slot, "backup", "api-2", takeover_of=1, max_attempts=1)
        elif ending == "deleted":
            db.store.purge("sync", force=True)
        else:
            db.store.finish("sync", run.slot, run.token, ending)

    monkeypatch.setattr(SQLiteStore, "run_now", lambda *args, **options: run)
    monkeypatch.setattr("leaselib._util.clock.sleep", end_run)
    result = cli("run", db.url, "sync", *output_format)
    assert result.code == code
    assert ending in result.out + result.err


def test_one_off_is_not_moved_if_no_instance_has_its_handler(cli, db):
    db.store.put_job("mail:1", "mail", At("2090-01-01T00:00Z"))
    assert "No running instance" in cli("run", db.url, "mail:1").err
    assert db.store.get_job("mail:1").schedule == At("2090-01-01T00:00Z")


@pytest.mark.parametrize(("options", "follows"), [([], True), (["--detach"], False)])
def test_detached_command_does_not_outwait_a_continued_run(cli, db, monkeypatch, options, follows):
    run = db.store.get("sync", db.add_run())
    followers = []

    def run_now(*args, **options):
        followers.append(current_follower.get(None))
        return run

    monkeypatch.setattr(SQLiteStore, "run_now", run_now)
    assert cli("run", db.url, "sync", *options).code == 0
    assert [follower is not None for follower in followers] == [follows]
