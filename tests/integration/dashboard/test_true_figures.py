"""The first page and the commands report losses of data and silent instances, and say when a backlog will be done."""

import json
from datetime import timedelta

import pytest

from leaselib import At, Scheduler, StoredJob
from leaselib._jobs.fleet.marks import Rewind
from leaselib._leases.formats.entries import EntryKind
from leaselib._leases.formats.limits import HandlerLimits
from leaselib._leases.formats.presence import InstanceInfo
from leaselib._leases.formats.tallies import BUCKET_MS, Tally, encode_tallies
from leaselib._leases.requests import PutEntry
from leaselib._operations.rewinds import record_loss
from leaselib._util.clock import to_ms
from leaselib.cli import run_command
from leaselib.dashboard import _caches, dashboard
from leaselib.dashboard._views.components import age_note
from leaselib.testing import Simulation
from tests.support.operators.dashboard import allow_all, fetch
from tests.support.records.job_records import START

BINS_BELOW_2_S = [0] * 44


@pytest.fixture
def simulation():
    scheduler = Scheduler("memory://")
    scheduler.every(3600, name="hourly")(lambda: None)
    scheduler.handler("crash")(lambda: simulation.kill())
    with Simulation(scheduler, at=START, raise_errors=False) as simulation:
        simulation.advance(10)
        yield simulation


def page(store, path="/"):
    return fetch(dashboard(store, authorize=allow_all), path).text


def output(store, capsys, *command):
    run_command(list(command), "sqlite:///jobs.db", store)
    return " ".join(capsys.readouterr().out.split())


def lose_data(store, *, kept_s, at_s):
    at_ms, kept_ms = to_ms(START) + at_s * 1000, to_ms(START) + kept_s * 1000
    record_loss(store._bind(), Rewind(at_ms, True, frozenset(), frozenset(), None, kept_ms))


def test_losses_add_up_until_their_review_and_a_late_instance_does_not_reopen_them(simulation, capsys):
    store = simulation.store
    lose_data(store, kept_s=1, at_s=3)
    lose_data(store, kept_s=5, at_s=7)
    for text in (page(store), output(store, capsys, "status")):
        assert "The store lost data at 2026-03-02 00:00:07 UTC" in text
        assert "created since 2026-03-02 00:00:01 UTC may be missing" in text
        assert "All is well" not in text
    assert output(store, capsys, "review") == "Nothing is in doubt."
    lose_data(store, kept_s=5, at_s=8)
    assert "All is well" in page(store)
    simulation.advance(10)
    lose_data(store, kept_s=12, at_s=15)
    assert "created since 2026-03-02 00:00:12 UTC" in page(store)


@pytest.mark.parametrize(
    "command",
    [
        "review hourly",
        "review --handler other",
        "review --prefix other",
        "review --upcoming",
        "review --gone",
        "review --json",
        "review --all --release --yes",
        "review --all --drop --yes --json",
        "restore --rewound --yes",
    ],
)
def test_only_an_unfiltered_review_acknowledges_a_loss(capsys, command):
    store = Scheduler("memory://").store
    lose_data(store, kept_s=1, at_s=3)

    def loss():
        capsys.readouterr()
        assert run_command(["status", "--json"], "sqlite:///jobs.db", store) == 0
        return json.loads(capsys.readouterr().out)["data_loss"]

    assert run_command(command.split(), "sqlite:///jobs.db", store) == 0
    assert loss() == {"at": "2026-03-02T00:00:03.000Z", "since": "2026-03-02T00:00:01.000Z"}
    output(store, capsys, "review")
    assert loss() is None


@pytest.mark.parametrize(("has_run", "seconds"), [(True, 33), (False, 46)], ids=["expired lease", "missed report"])
def test_killed_instance_is_reported_until_it_is_replaced(simulation, capsys, has_run, seconds):
    store = simulation.store
    assert "All is well" in page(store)
    if has_run:
        store.put_job("crash", "crash", At(store.now()))
    else:
        simulation.kill()
    simulation.advance(seconds)
    for text in (page(store), output(store, capsys, "status")):
        assert "has stopped reporting" in text
        assert "No other instance is running" in text
    store.delete_job("crash")
    (killed,) = store.instances()
    for others in ({"handlers": ("sms",)}, {"group": "other jobs"}):
        start_like(store, killed, name=str(others), **others)
        assert "has stopped reporting" in page(store)
    start_like(store, killed, name="successor", handlers=("crash", "sms"))
    assert "stopped reporting" not in page(store)


def start_like(store, instance, **changes):
    info = instance.report._replace(since_ms=to_ms(store.now()), **changes)
    store.send_request(PutEntry(EntryKind.INSTANCES, info.entry_name, info.encode()))


def test_cached_report_does_not_make_its_instance_look_silent(simulation, monkeypatch):
    monkeypatch.setattr(_caches.TimedCache, "__init__", caching_only_instances(_caches.TimedCache.__init__))
    app = dashboard(simulation.store, authorize=allow_all)
    fetch(app, "/")
    simulation.advance(60)
    assert "All is well" in fetch(app, "/").text
    assert "silent" not in fetch(app, "/instances").text


def caching_only_instances(init):
    """Stretch the instances' second in the cache to an hour, as a slow read would."""
    return lambda cache, query, ttl_ms, **options: init(cache, query, ttl_ms * 3_600, **options)


@pytest.mark.parametrize(
    ("ending", "minutes", "periods"),
    [
        (None, 2, None),
        ("stop", 2, None),
        ("kill", 1, "last hour and the last day"),
        ("kill", 2, "last hour and the last day"),
        ("kill", 70, "last day"),
        ("kill", 25 * 60, None),
    ],
)
def test_counts_of_runs_are_called_incomplete_only_after_a_crash(capsys, ending, minutes, periods):
    scheduler = Scheduler("memory://")
    scheduler.handler("mail")(lambda: None)
    with Simulation(scheduler, at=START) as simulation:
        store = simulation.store
        store.put_job("mail", "mail", At(START))
        simulation.advance(10)
        if ending:
            (instance,) = store.instances()
            simulation.kill()
            stopped = instance.report._replace(stopped=ending == "stop")
            store.send_request(PutEntry(EntryKind.INSTANCES, stopped.entry_name, stopped.encode()))
        simulation.advance(minutes * 60)
        pages = [page(store, path) for path in ("/handlers", "/upcoming?handler=mail")]
        for text in (*pages, output(store, capsys, "handlers")):
            assert f"The figures for the {periods} may be too low" in text if periods else "too low" not in text


@pytest.mark.parametrize("backlog", [20, 1_100], ids=["small store", "large store"])
def test_due_backlog_gets_a_row_among_many_handlers(simulation, backlog):
    store = simulation.store
    others = [f"a{number}" for number in range(30)]
    report(store, others, mail=limited(rate="2/min"))
    store.put_jobs(StoredJob(name, name, At(START + timedelta(days=1))) for name in others)
    store.put_jobs(StoredJob(f"mail{number}", "mail", At(START)) for number in range(backlog))
    assert "done in" in page(store)


def report(store, others=(), **limits):
    handlers = ("mail", "sms", *others)
    info = InstanceInfo("worker", "2.2.0", 8, to_ms(store.now()), group="group", handlers=handlers, limits=limits)
    store.send_request(PutEntry(EntryKind.INSTANCES, info.entry_name, info.encode()))


def limited(concurrency=None, rate=None, **fields):
    return HandlerLimits(concurrency, rate, is_throttling=True, **fields)


@pytest.mark.parametrize(
    ("limits", "runs_per_bucket", "expected"),
    [
        ({"mail": limited(rate="2/min")}, 0, "10 min"),
        (dict.fromkeys(("mail", "sms"), limited(rate="2/min", queue="out")), 0, "30 min"),
        (dict.fromkeys(("mail", "sms"), limited(1, queue="out")), 1_000, "2 min"),
        ({"mail": limited(rate="10/s")}, 20, "5 min"),
        ({}, 10, "10 min"),
        ({}, 0, None),
        ({"mail": limited(rate="2/min", falls_behind=True)}, 10, None),
    ],
)
def test_every_screen_says_when_a_backlog_will_be_done(simulation, capsys, limits, runs_per_bucket, expected):
    store = simulation.store
    report(store, **limits)
    due = At(store.now() - timedelta(minutes=20))
    store.put_jobs(
        StoredJob(f"{name}{n}", name, due) for name, count in (("mail", 20), ("sms", 40)) for n in range(count)
    )
    if runs_per_bucket:
        bucket = to_ms(store.now()) // BUCKET_MS
        tally = Tally({bucket - age: [*BINS_BELOW_2_S, runs_per_bucket] for age in (1, 2)})
        handlers = dict.fromkeys(limits or ["mail"], tally)
        store.send_request(PutEntry(EntryKind.TALLIES, "entry", encode_tallies(handlers)))

    def screens():
        return [
            *(page(store, path) for path in ("/", "/handlers", "/upcoming?handler=mail")),
            output(store, capsys, "handlers"),
        ]

    for text in screens():
        assert f"done in about {expected}" in text if expected else "done in" not in text
    if runs_per_bucket:
        assert all("can be a minute behind" in text for text in screens()[1:])
    store.pause()
    assert not any("done in" in text for text in screens())


def test_only_counts_that_are_no_longer_current_say_their_age():
    assert age_note(to_ms(START), START + timedelta(seconds=2)) is None
    assert "counted 40 s ago" in age_note(to_ms(START), START + timedelta(seconds=40))
