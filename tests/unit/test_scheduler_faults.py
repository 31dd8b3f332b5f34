"""What a tester broke once, and its kind: each of these held wrong, and holds now."""

from __future__ import annotations

import contextlib
import functools
import logging
import re
import sqlite3
import subprocess
import sys
import threading
import traceback
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from pathlib import Path
from typing import Any

import pytest

from leaselib import (
    ConfigurationError,
    Event,
    Every,
    MemoryStore,
    RunContext,
    Scheduler,
    SQLiteStore,
    StoreError,
    open_store,
)
from leaselib._model.records import ClaimRequest
from leaselib._util import clock as _clock

RARELY = Every(days=300)


class Facts:
    """The events of a scheduler, to be waited for."""

    def __init__(self, scheduler: Scheduler) -> None:
        self.events: list[Event] = []
        self._changed = threading.Condition()
        for name in ("start", "success", "failed", "lost", "interrupted", "skip", "store_error", "stopped"):
            scheduler.on(name, self._note)

    def _note(self, event: Event) -> None:
        with self._changed:
            self.events.append(event)
            self._changed.notify_all()

    def wait(self, *names: str, timeout: float = 10) -> Event:
        """The first event of these names."""

        def found() -> Event | None:
            return next((event for event in self.events if event.name in names), None)

        with self._changed:
            assert self._changed.wait_for(found, timeout), [event.name for event in self.events]
        event = found()
        assert event is not None
        return event


LEFT_OPEN = """
import gc, sqlite3, sys, threading
from leaselib import Every, Scheduler, SQLiteStore

gc.disable()
path, how = sys.argv[1:]

def bad(ctx):
    connection = sqlite3.connect(path, check_same_thread=False)
    connection.execute("CREATE TABLE IF NOT EXISTS t (x)")
    connection.execute("INSERT INTO t VALUES (1)")
    if how == "raises":
        raise ValueError("left open")

told, ended = [], threading.Event()
def note(event):
    told.append((event.name, event.error))
    ended.set()

scheduler = Scheduler(SQLiteStore(path), lease=3, heartbeat=0.5, catch_up=0)
for name in ("success", "failed", "lost"):
    scheduler.on(name, note)
scheduler.add(bad, Every(days=300))
with scheduler:
    for _ in range(2):
        assert scheduler.run_now("bad") == "won"
        ended.wait(20)
        ended.clear()
    print(told)
"""


@pytest.mark.system
@pytest.mark.timeout(60)
@pytest.mark.parametrize(
    ("how", "told"), [("raises", ("failed", "ValueError: left open")), ("returns", ("success", None))]
)
def test_an_end_is_recorded_though_the_handler_left_a_transaction_open_on_the_stores_own_file(
    tmp_path: Path, how: str, told: tuple[str, str | None]
) -> None:
    """The exception must not be kept: its frame holds the connection, and that the write lock.

    Nor is it enough that nobody can reach the connection: by chance the collector came by, or everybody waited for the
    lock as long as that program went on. In a program of its own, where it never comes by itself; and twice, since
    everything is collected but seldom.
    """
    command = [sys.executable, "-W", "ignore::ResourceWarning", "-c", LEFT_OPEN, str(tmp_path / "own.db"), how]
    done = subprocess.run(command, capture_output=True, text=True, timeout=50, check=False)
    assert done.stdout.strip() == str([told, told]), done.stdout + done.stderr


def test_the_end_of_a_run_that_stop_cannot_record_is_told_before_it_has_stopped(tmp_path: Path) -> None:
    """The call on its way lasts longer than stop() waits for it: nothing was told of the run then."""
    scheduler = Scheduler(SQLiteStore(tmp_path / "jobs.db"), lease=30, catch_up=0)
    facts = Facts(scheduler)
    scheduler.add(lambda ctx: ctx.signal.wait(20), RARELY, name="long")
    scheduler.start()
    scheduler.run_now("long")
    facts.wait("start")
    with contextlib.closing(sqlite3.connect(tmp_path / "jobs.db", isolation_level=None)) as other:
        other.execute("BEGIN IMMEDIATE")
        assert scheduler.stop(timeout=0.5)
        other.execute("ROLLBACK")
    facts.wait("stopped")
    ends = [(event.name, event.reason) for event in facts.events if event.name not in ("store_error", "store_ok")]
    assert ends == [("start", "manual"), ("lost", "unreachable"), ("stopped", None)]


@pytest.mark.parametrize("heartbeat", [0.4, 5])
def test_max_runtime_holds_whether_or_not_it_is_shorter_than_the_heartbeat(heartbeat: float) -> None:
    """The signal comes when the time is over, not with the next heartbeat."""
    scheduler = Scheduler(MemoryStore(), lease=30, heartbeat=heartbeat, max_runtime=0.3, catch_up=0)
    facts = Facts(scheduler)
    scheduler.add(lambda ctx: ctx.sleep(20), RARELY, name="long")
    with scheduler:
        scheduler.run_now("long")
        event = facts.wait("failed")
    assert event.duration is not None
    assert 0.3 <= event.duration < 4
    assert event.error is not None
    assert "max_runtime" in event.error


def test_start_during_a_stop_starts_another_instance() -> None:
    """Also from a listener of `stopped`, which runs within the stop."""
    scheduler = Scheduler(MemoryStore(), catch_up=0)
    facts, running, go_on = Facts(scheduler), threading.Event(), threading.Event()

    def handler() -> None:
        running.set()
        go_on.wait(10)

    scheduler.add(handler, RARELY)
    scheduler.start()
    first = scheduler.runner
    scheduler.run_now("handler")
    assert running.wait(10)
    stopper = threading.Thread(target=scheduler.stop)
    stopper.start()
    while not scheduler._instance.stopping:
        stopper.join(0.01)
    scheduler.start()
    go_on.set()
    stopper.join()
    facts.wait("stopped")
    assert scheduler.health().started
    assert scheduler.runner != first
    assert scheduler.run_now("handler") == "won"
    assert scheduler.stop()
    assert not scheduler.health().started


def finish(path: Path, ctx: RunContext, *, twice: bool = False) -> None:
    connection = sqlite3.connect(path, isolation_level=None)
    connection.execute("BEGIN IMMEDIATE")
    ctx.finish(connection)
    if twice:
        ctx.confirm(connection)
        ctx.finish(connection)
    connection.execute("COMMIT")
    connection.close()


@pytest.fixture
def own(tmp_path: Path) -> Any:
    store = SQLiteStore(tmp_path / "own.db")
    store.ping()
    yield store
    store.close()


def outcome(store: SQLiteStore, handler: Any, lease: float = 30) -> list[Event]:
    scheduler = Scheduler(store, lease=lease, heartbeat=0.1, catch_up=0)
    facts = Facts(scheduler)
    scheduler.add(handler, RARELY, name="job")
    with scheduler:
        scheduler.run_now("job")
        facts.wait("success", "failed")
    return [event for event in facts.events if event.name not in ("start", "stopped")]


def test_a_handler_that_works_on_after_a_committed_finish_raises_no_alarm(own: SQLiteStore) -> None:
    """However long: nobody can start the run again."""

    def handler(ctx: RunContext) -> None:
        finish(Path(own.path), ctx)
        while own.now() < own.runs("job")[0].lease_end + timedelta(seconds=0.3):
            assert not ctx.signal.wait(0.05)
        ctx.check()

    assert [event.name for event in outcome(own, handler, lease=3)] == ["success"]


def test_confirm_and_finish_after_finish_in_one_transaction_hold(own: SQLiteStore) -> None:
    """The run is over, and still this attempt's."""
    assert [e.name for e in outcome(own, lambda ctx: finish(Path(own.path), ctx, twice=True))] == ["success"]


def test_a_checkpoint_after_finish_is_refused_at_once(own: SQLiteStore) -> None:
    """Nobody would ever resume from it."""

    def handler(ctx: RunContext) -> None:
        finish(Path(own.path), ctx)
        with pytest.raises(ConfigurationError, match=r"ctx\.finish"):
            ctx.checkpoint(1, flush=True)

    assert [event.name for event in outcome(own, handler)] == ["success"]


def test_what_is_raised_after_a_committed_finish_is_logged_with_its_traceback(
    own: SQLiteStore, caplog: pytest.LogCaptureFixture
) -> None:
    """The record is a success all the same."""

    def handler(ctx: RunContext) -> None:
        finish(Path(own.path), ctx)
        raise ValueError("afterwards")

    with caplog.at_level(logging.INFO, "leaselib"):
        (event,) = outcome(own, handler)
    assert (event.name, event.error) == ("success", "ValueError: afterwards")
    (record,) = [r for r in caplog.records if r.levelno >= logging.WARNING]
    assert "in handler" in logging.Formatter().format(record)


def test_a_failure_is_logged_with_its_traceback(caplog: pytest.LogCaptureFixture) -> None:
    """Though the exception itself isn't kept."""
    scheduler = Scheduler(MemoryStore(), catch_up=0)
    facts = Facts(scheduler)

    def culprit() -> None:
        raise RuntimeError("boom")

    scheduler.add(culprit, RARELY)
    with caplog.at_level(logging.INFO, "leaselib"), scheduler:
        scheduler.run_now("culprit")
        facts.wait("failed")
    (record,) = [r for r in caplog.records if r.levelno == logging.ERROR]
    text = logging.Formatter().format(record)
    assert "in culprit" in text
    assert text.endswith("RuntimeError: boom")


class Broken(logging.Handler):
    """As of a log server that can't be reached."""

    def emit(self, record: logging.LogRecord) -> None:
        raise OSError("no network")


def test_a_failure_is_seen_though_logging_fails(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """On standard error, as if it weren't set up."""
    monkeypatch.setattr(logging.getLogger("leaselib.scheduler"), "handlers", [Broken()])
    scheduler = Scheduler(MemoryStore(), catch_up=0)
    facts = Facts(scheduler)
    scheduler.add(lambda: 1 / 0, RARELY, name="job")
    with scheduler:
        scheduler.run_now("job")
        facts.wait("failed")
    told = capsys.readouterr().err
    assert "ZeroDivisionError" in told
    assert "a handler or filter of logging raised OSError: no network" in told


def test_log_records_bear_their_fields_and_their_exception_whatever_the_record_factory_sets(
    caplog: pytest.LogCaptureFixture,
) -> None:
    """Error trackers, and handlers that pass records on to another library, look for no text."""
    factory = logging.getLogRecordFactory()

    def own(*args: Any, **kwargs: Any) -> logging.LogRecord:
        record = factory(*args, **kwargs)
        record.job = None
        return record

    scheduler = Scheduler(MemoryStore(), catch_up=0)
    facts = Facts(scheduler)
    scheduler.add(lambda: 1 / 0, RARELY, name="job")
    logging.setLogRecordFactory(own)
    try:
        with scheduler:
            scheduler.run_now("job")
            facts.wait("failed")
    finally:
        logging.setLogRecordFactory(factory)
    (record,) = [r for r in caplog.records if r.levelno == logging.ERROR]
    assert vars(record)["job"] == "job"
    assert record.exc_info is not None
    assert record.exc_info[0] is ZeroDivisionError
    assert "<lambda>" in "".join(traceback.format_tb(record.exc_info[2]))


@dataclass(frozen=True)
class Frozen(Exception):
    code: int


@dataclass
class Several(Exception):
    exceptions: Any


class Answer(Exception):
    def __getattr__(self, name: str) -> Any:
        return self.args[0][name]


@pytest.mark.parametrize(("kind", "given"), [(Frozen, 402), (Several, None), (Several, ["no name"]), (Answer, {})])
def test_a_run_has_failed_whatever_its_exception_is_like(kind: type[Exception], given: object) -> None:
    scheduler = Scheduler(MemoryStore(), catch_up=0)
    facts = Facts(scheduler)

    def job() -> None:
        raise kind(given)

    scheduler.add(job, RARELY)
    with scheduler:
        scheduler.run_now("job")
        assert facts.wait("success", "failed").error == f"{kind.__name__}: {given}"
        assert scheduler.health().internal_errors == 0


def keyword_only(*, ctx: RunContext) -> None:
    assert isinstance(ctx, RunContext)


def optional_second(x: int = 1, ctx: RunContext | None = None) -> None:
    assert (x, type(ctx)) == (1, RunContext)


def optional_keyword(*, context: RunContext | None = None) -> None:
    assert isinstance(context, RunContext)


def any_name(anything: RunContext) -> None:
    assert isinstance(anything, RunContext)


def bound(number: int, ctx: RunContext) -> None:
    assert (number, type(ctx)) == (3, RunContext)


def nothing_of_ours(limit: int = 5) -> None:
    assert limit == 5


def behind(inner: Any) -> Any:
    """What a decorator makes of a function: something else that claims to be it."""
    return lambda func: functools.wraps(func)(inner(func))


@behind(lambda func: lambda *args: func(*args))
def passed_on_by_place(ctx: RunContext) -> None:
    assert isinstance(ctx, RunContext)


@behind(lambda func: lambda **kwargs: func(**kwargs))
def passed_on_by_name(ctx: RunContext) -> None:
    assert isinstance(ctx, RunContext)


@behind(lambda func: lambda run: func(run))
def under_another_name(ctx: RunContext) -> None:
    assert isinstance(ctx, RunContext)


@behind(lambda func: lambda: func("session"))
def brought_by_its_decorator(session: str) -> None:
    assert session == "session"


@behind(lambda func: lambda ctx: func(ctx, session="session"))
def brought_beside_the_context(ctx: RunContext, session: str) -> None:
    assert (type(ctx), session) == (RunContext, "session")


def with_its_own_context(template: str, context: dict[str, int]) -> None:
    assert (template, context) == ("daily.html", {"shop": 1})


HANDLERS = [
    passed_on_by_place,
    passed_on_by_name,
    under_another_name,
    brought_by_its_decorator,
    brought_beside_the_context,
    functools.partial(with_its_own_context, "daily.html", context={"shop": 1}),
    functools.lru_cache(lambda ctx: any_name(ctx)),
    keyword_only,
    optional_second,
    optional_keyword,
    any_name,
    functools.partial(bound, 3),
    nothing_of_ours,
    lambda *args, **kwargs: nothing_of_ours(*args, **kwargs),
    functools.partial(lambda *args: nothing_of_ours(*args), 5),
    functools.partial(subprocess.run, [sys.executable, "-c", ""], check=True),
]


@pytest.mark.parametrize("handler", HANDLERS)
def test_a_function_is_given_the_context_where_it_asks_for_it(handler: Any) -> None:
    """By name, or as its only needed argument."""
    scheduler = Scheduler(MemoryStore(), catch_up=0)
    facts = Facts(scheduler)
    scheduler.add(handler, RARELY, name="job")
    with scheduler:
        scheduler.run_now("job")
        event = facts.wait("success", "failed")
    assert event.error is None


class Importer:
    def run(self) -> None: ...

    def run_with(self, ctx: RunContext) -> None: ...

    @classmethod
    def of_class(cls) -> None: ...

    @staticmethod
    def of_nobody(ctx: RunContext) -> None:
        any_name(ctx)


@pytest.mark.parametrize(
    ("method", "advice"),
    [
        (Importer.run, "Importer().run"),
        (Importer.run_with, "Importer().run_with"),
        (vars(Importer)["of_class"], "Importer.of_class"),
        (vars(Importer)["of_class"].__func__, "Importer.of_class"),  # below @classmethod
    ],
)
def test_a_method_decorated_in_its_class_is_refused_with_the_bound_one_as_advice(method: Any, advice: str) -> None:
    """It would be called with the context as `self`."""
    with pytest.raises(ConfigurationError, match=re.escape(f"such as scheduler.every(minutes=5)({advice})")):
        Scheduler(MemoryStore()).add(method, RARELY)


@pytest.mark.parametrize(
    "method", [Importer().run, Importer().run_with, Importer.of_class, Importer.of_nobody, vars(Importer)["of_nobody"]]
)
def test_other_methods_are_functions_like_any(method: Any) -> None:
    """Bound, or without a need to be."""
    test_a_function_is_given_the_context_where_it_asks_for_it(method)


def test_a_job_that_is_registered_again_replaces_the_earlier_one_if_that_is_asked_for(tmp_path: Path) -> None:
    """On this scheduler, and on an earlier one of the same process and store: old code doesn't go on."""
    url, ran = f"sqlite:///{tmp_path}/jobs.db", []

    def version(number: int) -> Any:
        return lambda: ran.append(number)

    earlier, apart = Scheduler(url), Scheduler(f"{url}?namespace=other")
    later = Scheduler(url)
    with earlier, apart, later:
        facts = Facts(later)
        for scheduler in (earlier, apart, later):
            scheduler.every(weeks=50, name="sync", catch_up=0)(version(1))
        with pytest.raises(ConfigurationError, match=r"there is a job 'sync' already: write replace=True"):
            later.every(weeks=50, name="sync")(version(2))
        later.cron("0 0 1 1 *", name="sync", catch_up=0, replace=True)(version(3))
        assert (len(earlier.jobs), len(apart.jobs), len(later.jobs)) == (0, 1, 1)
        assert later.run_now("sync") == "won"
        facts.wait("success")
    assert ran == [3]


def test_a_run_under_way_goes_on_though_its_job_is_replaced() -> None:
    """And the next one runs the new function."""
    scheduler, go_on = Scheduler(MemoryStore(), catch_up=0), threading.Event()
    facts, ran = Facts(scheduler), []
    with scheduler:
        scheduler.add(lambda: go_on.wait(10) and ran.append("old"), RARELY, name="job")
        scheduler.run_now("job")
        facts.wait("start")
        scheduler.add(lambda: ran.append("new"), RARELY, name="job", replace=True)
        assert scheduler.run_now("job") == "overlap"
        go_on.set()
        facts.wait("success")
        assert scheduler.run_now("job") == "won"
    assert ran == ["old", "new"]


@pytest.mark.parametrize("decorator", [lambda func: func, behind(lambda func: lambda: func())])
def test_a_cell_that_is_run_again_ends_its_earlier_job(tmp_path: Path, decorator: Any) -> None:
    url, names = f"sqlite:///{tmp_path}/jobs.db", {"retried": decorator}
    with Scheduler(url) as earlier, Scheduler(url) as later:
        for names["scheduler"] in (earlier, later):
            exec("@scheduler.every(days=300)\n@retried\ndef sync(): ...", names)
        assert (list(earlier.jobs), list(later.jobs)) == ([], ["sync"])


def test_a_notebook_says_that_an_earlier_scheduler_goes_on(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its variable names another one by then."""
    monkeypatch.setattr(sys, "ps1", "In : ", raising=False)
    url = f"sqlite:///{tmp_path}/jobs.db"
    with Scheduler(url) as earlier, Scheduler(url) as later:
        earlier.add(print, RARELY)
        later.add(print, RARELY)
    assert "goes on with an earlier job 'print': write replace=True to end that" in caplog.text


def test_a_command_is_refused_with_its_function_as_advice() -> None:
    """It would read the arguments that the program was started with."""
    click = pytest.importorskip("click")
    command = click.command("tidy")(lambda: None)
    with pytest.raises(ConfigurationError, match=r"such as scheduler.every\(minutes=5\)\(tidy.callback\)"):
        Scheduler(MemoryStore()).add(command, RARELY, name="tidy")


@pytest.mark.parametrize("listener", [Importer.run_with, lambda: None, threading.Event().set, lambda job, error: None])
def test_a_listener_that_cant_be_called_with_an_event_is_refused(listener: Any) -> None:
    """Nobody would hear of a failure, and find out just then."""
    with pytest.raises(ConfigurationError, match=r"a listener must take one Event|on\('failed'\)\(Importer\(\)"):
        Scheduler(MemoryStore()).on("failed", listener)


@pytest.mark.parametrize(("typed", "starts"), [("0\r", True), ('"false"', True), ("''", True), (' "1"\n', False)])
def test_what_stands_around_the_switch_doesnt_count(typed: str, starts: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("LEASELIB_DISABLED", typed)
    with Scheduler(MemoryStore()) as scheduler:
        assert scheduler.health().started is starts


def test_an_unknown_job_is_told_in_a_line() -> None:
    scheduler = Scheduler(MemoryStore())
    for number in range(100):
        scheduler.add(print, RARELY, name=f"report-{number}")
    with pytest.raises(ConfigurationError, match=r"no job 'typo'; there are report-0, .* and 88 more$"):
        scheduler.remove("typo")
    with scheduler, pytest.raises(ConfigurationError, match="no job 'reprot-73'; do you mean 'report-73'"):
        scheduler.run_now("reprot-73")


@pytest.mark.parametrize("func", [lambda: None, lambda a, b: None, functools.partial(any_name, "hunter2")])
def test_a_function_that_is_refused_is_told_by_its_file_and_line(func: Any) -> None:
    with pytest.raises(ConfigurationError, match=r"test_scheduler_faults.py, line \d+") as caught:
        Scheduler(MemoryStore()).add(func, RARELY)
    assert not re.search("at 0x|hunter2", str(caught.value))


def test_a_misspelt_word_of_an_interval_is_named() -> None:
    """Also where nothing is left of the interval without it."""
    with pytest.raises(ConfigurationError, match="unknown option 'minute'; do you mean 'minutes'"):
        Scheduler(MemoryStore()).every(minute=5)  # type: ignore[call-arg]


def test_an_unknown_option_is_told_what_else_the_function_takes() -> None:
    """Not only a job's options: who comes from another scheduler writes `id` for `name`, and `timezone` for `tz`."""
    scheduler = Scheduler(MemoryStore())
    with pytest.raises(ConfigurationError, match=r"unknown option 'id'; there are name, .* lease"):
        scheduler.every(5, id="x")  # type: ignore[call-arg]
    with pytest.raises(ConfigurationError, match=r"unknown option 'timezone'; there are tz, name, .* lease"):
        scheduler.cron("@daily", timezone="Europe/Paris")  # type: ignore[call-arg]
    with pytest.raises(ConfigurationError, match="unknown option 'max_worker'; do you mean 'max_workers'"):
        Scheduler(MemoryStore(), max_worker=3)  # type: ignore[call-arg]


class Set(_clock.SystemClock):
    """A clock that can be set."""

    step_ms = 0

    def wall_ms(self) -> int:
        return super().wall_ms() + self.step_ms


@pytest.mark.parametrize("step_ms", [-(10**9), 10**9])
def test_a_run_by_hand_starts_though_the_stores_clock_was_set_meanwhile(step_ms: int) -> None:
    """As by a failover, or a test that freezes the time: the claim's slot is in the future or the past then."""
    clock = Set()
    with Scheduler(MemoryStore(clock=clock), catch_up=0) as scheduler:
        for name in ("before", "after"):
            scheduler.add(lambda: None, RARELY, name=name)
        assert scheduler.run_now("before") == "won"
        clock.step_ms = step_ms
        assert scheduler.run_now("after") == "won"


def test_a_run_by_hand_has_begun_when_its_scheduler_is_stopped_right_after() -> None:
    """As in a script for one run: it would be handed over, and nobody might be there to take it."""
    ran: list[int] = []
    for number in range(20):
        with Scheduler(MemoryStore(), catch_up=0) as scheduler:
            scheduler.add(functools.partial(ran.append, number), RARELY, name="job")
            assert scheduler.run_now("job") == "won"
    assert ran == list(range(20))


def test_claims_by_hand_in_a_row_all_win_though_they_come_within_a_millisecond() -> None:
    """Each has a slot of its own, later than the one before."""
    scheduler = Scheduler(MemoryStore(), catch_up=0, overlap="allow", max_workers=8)
    facts, ended = Facts(scheduler), threading.Semaphore(0)
    scheduler.on("success", lambda event: ended.release())
    scheduler.add(lambda: None, RARELY, name="job")
    with scheduler:
        for _ in range(100):
            assert scheduler.run_now("job") == "won"
            assert ended.acquire(timeout=10)
    slots = [event.slot for event in facts.events if event.name == "start"]
    assert len(set(slots)) == 100


def test_an_async_listener_is_refused() -> None:
    """Nobody would await it."""

    async def alarm(event: Event) -> None: ...

    with pytest.raises(ConfigurationError, match="async"):
        Scheduler(MemoryStore()).on("failed", alarm)


def test_a_listener_without_its_event_is_refused() -> None:
    """A bare `@scheduler.on` would leave it uncalled without a word."""
    for name in (print, "fail"):
        with pytest.raises(ConfigurationError, match=r"there is no event .*; events are start"):
            Scheduler(MemoryStore()).on(name)  # type: ignore[call-overload]


def test_no_part_of_a_url_is_ignored() -> None:
    """Rather than another file or namespace be used."""
    assert "/tmp/a#b.db" in repr(open_store("sqlite:////tmp/a#b.db"))
    with pytest.raises(ConfigurationError, match="once"):
        open_store("sqlite:///a.db?namespace=a&namespace=b")


def test_a_url_as_the_path_of_a_sqlite_store_is_refused() -> None:
    """It would make a folder named `sqlite:`."""
    with pytest.raises(ConfigurationError, match="open_store"):
        SQLiteStore("sqlite:///jobs.db")


def test_more_workers_than_a_process_can_have_are_refused() -> None:
    """At once, with the bound."""
    with pytest.raises(ConfigurationError, match="4096"):
        Scheduler(MemoryStore(), max_workers=10**9)


def test_events_are_told_in_the_order_in_which_things_were_decided(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each is handed on within its decision, so that the last word on the store is true."""
    scheduler = Scheduler(MemoryStore())
    facts = Facts(scheduler)
    scheduler.add(lambda: None, RARELY, name="job")
    with scheduler:
        engine = scheduler._instance
        assert engine is not None
        put, deciding = engine.events.put, []

        def noted(*event: Any) -> None:
            deciding.append(engine.lock._is_owned())  # type: ignore[attr-defined]
            put(*event)

        monkeypatch.setattr(engine.events, "put", noted)
        scheduler.run_now("job")
        facts.wait("success")
    assert deciding == [True] * 3


class Refusing(MemoryStore):
    """Takes no claim."""

    def __init__(self, error: StoreError) -> None:
        super().__init__()
        self.error = error

    def execute(self, calls: Sequence[Any], timeout: float) -> list[Any]:
        """See MemoryStore."""
        if any(type(call) is ClaimRequest for call in calls):
            return [self.error] * len(calls)
        return super().execute(calls, timeout)


@pytest.mark.parametrize(
    "error",
    [
        StoreError("no right to write: grant it", transient=False),
        StoreError("away", transient=True),
        StoreError("its records are malformed", transient=False, job="job"),
        StoreError("it was written, but 0 instead of 1 replicas had it", transient=True, unreplicated=True),
    ],
    ids=["permanent", "transient", "job", "unreplicated"],
)
def test_run_now_raises_what_the_store_said(error: StoreError) -> None:
    """With all that a caller could go by."""
    scheduler = Scheduler(Refusing(error))
    scheduler.add(lambda: None, RARELY, name="job")
    with scheduler, pytest.raises(StoreError, match="job 'job' was not run by hand: " + str(error)) as found:
        scheduler.run_now("job")
    for name in ("transient", "job", "unreplicated"):
        assert getattr(found.value, name) == getattr(error, name)


def test_a_start_is_one_record_with_what_comes_next(caplog: pytest.LogCaptureFixture) -> None:
    """Else nothing would be seen for as long as no job is due."""
    scheduler = Scheduler(MemoryStore(), runner="api-1", catch_up=0)
    scheduler.add(lambda: None, RARELY, name="rarely")
    scheduler.add(lambda: None, Every(days=200), name="sooner")
    slot = min(Every(days=days).next(datetime.now(timezone.utc)) for days in (200, 300))
    with caplog.at_level(logging.INFO, "leaselib"):
        scheduler.start().start()
        (record,) = caplog.records
        scheduler.stop()
    assert (record.name, record.levelno) == ("leaselib.scheduler", logging.INFO)
    assert record.getMessage() == f"started api-1 on {scheduler.store!r}: 2 jobs, the next slot is {slot}"


CELL = """
scheduler = Scheduler({store}).start()

@scheduler.every(days=1, catch_up=0)
def sync():
    pass
"""


@pytest.mark.parametrize("store", ["'sqlite:///' + path", "SQLiteStore(path)"])
def test_a_function_that_is_defined_anew_replaces_the_old_one_but_instances_have_their_own(
    tmp_path: Path, store: str
) -> None:
    """A notebook's cell that is run again ends the old job, and a loop that makes three instances makes three."""
    space: dict[str, Any] = {"Scheduler": Scheduler, "SQLiteStore": SQLiteStore, "path": f"{tmp_path}/jobs.db"}
    space["all"], cell = [], CELL.format(store=store)
    exec(cell, space)
    old = space["scheduler"]
    exec(cell, space)
    new = space["scheduler"]
    assert (list(old.jobs), list(new.jobs)) == ([], ["sync"])
    exec("for _ in range(3):" + cell.replace("\n", "\n    ") + "\n    all.append(scheduler)", space)
    assert [list(scheduler.jobs) for scheduler in space["all"]] == [["sync"]] * 3
    assert list(new.jobs) == []
    for scheduler in (old, new, *space["all"]):
        scheduler.stop()


def test_a_schedule_without_any_further_slot_stops_no_start(caplog: pytest.LogCaptureFixture) -> None:
    """As one for a single date that is over: the log record of a start names the next slot."""
    caplog.set_level("INFO")
    scheduler = Scheduler(MemoryStore())
    scheduler.add(lambda: None, Every(days=3_000_000), name="never")
    with scheduler:
        assert scheduler.health().started
