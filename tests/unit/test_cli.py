"""The command line on real SQLite files: what each command prints, its exit codes, and what it never prints."""

from __future__ import annotations

import io
import json
import sqlite3
import sys
import time
from collections.abc import Callable, Iterator
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any, NamedTuple, get_args
from unittest import mock

import pytest
from hypothesis import given
from hypothesis import strategies as st

import leaselib
from leaselib import SQLiteStore
from leaselib._model.enums import SkipReason
from leaselib._monitoring.display import SKIP_REASONS
from leaselib._monitoring.overview import Clock
from leaselib._util import clock as _clock
from leaselib._util import formatting
from leaselib._util.clock import from_ms
from leaselib.cli import COMMANDS, VARIABLE, _check, _text, main
from leaselib.cli._status import State, changes, look
from leaselib.stores._base import COUNTED
from leaselib.stores._finding import Finding
from tests.support.ports import free_port

CANARY = "c4n4ry"
NOW = from_ms(1_800_000_000_000)
HOSTILE = "\x1b[2J\x1b]0;owned\x07<script>&\u202e\x9b31m"
NAMES = [
    "x" * 200,
    "é" * 200,
    "🎉" * 200,
    "👨\u200d👩\u200d👧 family",
    "שלום עולם",
    "مرحبا 123",
    "日本語のジョブ" * 20,
    "e\u0301" * 50,
    "'; DROP TABLE leaselib_runs; --",
    "--json",
    "a <b>&c",
    "%s {x} \\ *",
]


class MovedClock:
    """The machine's clocks, the time of day moved by `offset_s`: to write what happened earlier.

    While `held_ms` is set the time of day stands still there: what is written then has exact times, also on a busy
    machine.
    """

    def __init__(self) -> None:
        self.offset_s = 0.0
        self.held_ms: int | None = None

    def now_ms(self) -> int:
        """The true time of day."""
        return time.time_ns() // 1_000_000

    def boot_ms(self) -> int:
        """See leaselib._clock.Clock."""
        return time.monotonic_ns() // 1_000_000

    def wall_ms(self) -> int:
        """See leaselib._clock.Clock."""
        return (self.now_ms() if self.held_ms is None else self.held_ms) + round(self.offset_s * 1000)


class Made:
    """A SQLite file, and what a test writes into it."""

    def __init__(self, path: Path) -> None:
        self.path, self.url = path, f"sqlite:///{path}"
        self.clock = MovedClock()
        self.store = SQLiteStore(path, clock=self.clock)
        self._tokens = 0
        self.seen: State | None = None

    def run(self, job: str, ago: float, end: str | None = "success", **claim: Any) -> datetime:
        """A run that started so many seconds ago; ended a second later (`success`, `failed`), `released`, or not."""
        self._tokens += 1
        token = f"secret-token-{self._tokens}"
        self.clock.held_ms, self.clock.offset_s = self.clock.now_ms(), -ago
        slot = claim.pop("slot", from_ms(self.clock.wall_ms()))
        error = claim.pop("error", None)
        checkpoint = claim.pop("checkpoint", None)
        options = {"overlap": "allow", "max_late": 10**6, "runner": "api-1", **claim}
        answer = self.store.claim(job, slot, token, **options)
        assert answer.outcome == "won"
        self.clock.offset_s += 1
        if checkpoint is not None:
            assert self.store.heartbeat(job, slot, token, options.get("lease", 30), checkpoint)
        if end == "released":
            assert self.store.release(job, slot, token)
        elif end is not None:
            assert self.store.finish(job, slot, token, end, error)
        self.clock.held_ms, self.clock.offset_s = None, 0
        return slot

    def edit(self, statement: str, *values: object) -> None:
        """Changes the file behind the store's back."""
        with sqlite3.connect(self.path) as raw:
            raw.execute(statement, values)
        raw.close()

    def news(self) -> list[str]:
        """What `watch` tells of it since this was asked last, without the slots."""
        before, self.seen = self.seen, look(self.store, 5)
        return [line.rpartition("  ")[2] for line in changes(self.store, before or self.seen, self.seen, 5)]


class Did(NamedTuple):
    """What a command did."""

    code: int
    out: str
    err: str

    def json(self) -> Any:
        """Its output, which must be one line of JSON."""
        assert self.out.endswith("\n")
        assert self.out.count("\n") == 1
        return json.loads(self.out)

    def row(self, name: str) -> str:
        """The only line of its output that begins with that."""
        (found,) = [line for line in self.out.splitlines() if line.startswith(name)]
        return found


@pytest.fixture
def made(tmp_path: Path) -> Iterator[Made]:
    """A store with no job yet."""
    it = Made(tmp_path / "leases.db")
    it.store.ping()
    yield it
    it.store.close()


@pytest.fixture(autouse=True)
def no_url(monkeypatch: pytest.MonkeyPatch) -> None:
    """Whoever runs the tests may have set it."""
    monkeypatch.delenv(VARIABLE, raising=False)


@pytest.fixture
def do(capsys: pytest.CaptureFixture[str]) -> Any:
    """Runs a command line."""

    def run(*argv: str) -> Did:
        try:
            code = main(argv)
        except SystemExit as left:
            code = int(left.code or 0)
        return Did(code, *capsys.readouterr())

    return run


# ---- the parser -----------------------------------------------------------------------------------------------------


def test_without_a_command_the_help_comes_and_the_code_is_2(do: Any) -> None:
    """On standard error: nothing was asked for."""
    did = do()
    assert (did.code, did.out) == (2, "")
    for name in COMMANDS:
        assert f"\n    {name} " in did.err


def test_an_unknown_command_is_answered_with_those_that_exist(do: Any) -> None:
    did = do("frobnicate", "x")
    assert did.code == 2
    assert all(name in did.err for name in COMMANDS)


@pytest.mark.parametrize("name", sorted(COMMANDS))
def test_every_command_explains_itself_and_its_exit_codes(do: Any, name: str) -> None:
    did = do(name, "--help")
    assert did.code == 0
    assert f"usage: leaselib {name}" in did.out
    assert "Exit code" in did.out


def test_the_version_is_the_librarys(do: Any) -> None:
    assert do("--version") == (0, f"leaselib {leaselib.__version__}\n", "")


def test_options_may_stand_anywhere_after_the_command(do: Any, made: Made) -> None:
    made.run("sync", 60)
    outputs = {
        do(*argv).json()["runs"][0]["slot"]
        for argv in (
            ("runs", made.url, "sync", "--json", "--limit", "1"),
            ("runs", "--json", made.url, "--limit", "1", "sync"),
            ("runs", "--limit=1", made.url, "--json", "--", "sync"),
        )
    }
    assert len(outputs) == 1


def test_the_url_may_come_from_the_environment_and_an_argument_stands_above_it(
    do: Any, made: Made, monkeypatch: pytest.MonkeyPatch
) -> None:
    """So that it needn't be in the list of processes."""
    made.run("sync", 60)
    monkeypatch.setenv(VARIABLE, made.url)
    assert do("status").code == 0
    assert do("runs", "sync").code == 0
    monkeypatch.setenv(VARIABLE, "sqlite:////nowhere/else.db")
    assert do("status").code == 1
    assert do("status", made.url).code == 0


@pytest.mark.parametrize(
    ("argv", "hint"),
    [
        (("status",), "required: URL"),
        (("runs", "sqlite:///x.db"), "required: JOB"),
        (("purge", "redis+cluster://h"), "required: JOB"),
        (("status", "memory://"), "memory://"),
        (("status", "mysql://h/d"), "mysql"),
        (("status", "jobs.db"), "sqlite:///"),
        (("status", "sqlite:///a.db?nonsense=1"), "nonsense"),
        (("runs", "sqlite:///a.db", "x", "--limit", "0"), "whole number from 1"),
        (("runs", "sqlite:///a.db", "x", "--limit", "many"), "invalid count"),
        (("watch", "sqlite:///a.db", "--interval", "0"), "number of seconds"),
        (("watch", "sqlite:///a.db", "--interval", "nan"), "number of seconds"),
        (("status", "sqlite:///a.db", "--timeout", "soon"), "invalid seconds"),
        (("check", "sqlite:///a.db", "sqlite:///b.db"), "unrecognized"),
        (("demo", "sqlite:///a.db"), "unrecognized"),
    ],
)
def test_wrong_use_is_code_2_with_a_hint(
    do: Any, argv: tuple[str, ...], hint: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    did = do(*argv)
    assert (did.code, did.out) == (2, "")
    assert hint in did.err
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize("kind", ["redis", "rediss", "valkey", "redis+sentinel", "redis+cluster", "postgresql", "odd"])
@pytest.mark.parametrize(
    "rest",
    [
        f"user:{CANARY}@HOST/x",
        f":{CANARY}@HOST/x",
        f"HOST/x?password={CANARY}",
        f"HOST/x?sslpassword={CANARY}&nonsense=1",
        f"user:{CANARY}?a@HOST/x",
        f"user:a?{CANARY}@HOST/x",
        f"user:{CANARY}#a@HOST/x",
        f"user:a/{CANARY}@HOST/x",
        f"user:{CANARY}@localhost:port/x",
    ],
)
def test_no_password_is_ever_printed(
    do: Any, made: Made, kind: str, rest: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Whatever is wrong with the URL or the rest of the command line; nothing listens on the port."""
    url = f"{kind}://{rest}".replace("HOST", f"127.0.0.1:{free_port()}")
    told = [
        do("status", url, "--timeout", "0.2"),
        do("status", url, "--timeout", "0.2", "--json"),
        do("runs", url, "job", "--timeout", "0.2"),
        do("watch", url, "--count", "1", "--timeout", "0.2", "--plain"),
        do("purge", url, "job", "--timeout", "0.2", "--yes"),
        do("runs", url),
        do("status", url, url),
        do("status", "--nonsense", url),
        do("runs", "sqlite:///a.db", "job", url.replace("user", "\\'user")),
        do("runs", "job", "--limit", url.replace("user", "\\'user")),
        do("status", f"--nonsense={url}"),
        do("runs", url, "job", "--limit", url),
        do(url),
    ]
    monkeypatch.setenv(VARIABLE, made.url)
    told.append(do("runs", url))  # which is a job's name then
    for did in told:
        assert did.code in (1, 2)
        assert CANARY not in did.out + did.err


def test_arguments_are_repeated_without_their_control_characters(do: Any) -> None:
    """A script may have put somebody's text there."""
    for argv in ((HOSTILE,), ("status", HOSTILE), ("status", "a:b", HOSTILE), ("watch", "x://y", "--count", HOSTILE)):
        did = do(*argv)
        assert did.code == 2
        assert not set(did.err) & set("\x1b\x07\x9b\u202e")


# ---- stores that aren't there ---------------------------------------------------------------------------------------


@pytest.mark.parametrize("command", ["status", "watch", "runs", "check", "purge"])
def test_looking_at_a_missing_file_creates_nothing(do: Any, tmp_path: Path, command: str) -> None:
    """A mistyped path is trouble, not a new store."""
    did = do(command, f"sqlite:///{tmp_path}/typo.db", *(["job"] if command in ("runs", "purge") else []))
    assert did.code == 1
    assert "no file" in did.err
    assert not list(tmp_path.iterdir())


def test_another_programs_database_is_left_as_it_is(do: Any, tmp_path: Path) -> None:
    """No tables are put into it, and its journal mode stays."""
    path = tmp_path / "app.db"
    with sqlite3.connect(path) as raw:
        raw.execute("CREATE TABLE users (name TEXT)")
    raw.close()
    before = path.read_bytes()
    did = do("status", f"sqlite:///{path}")
    assert did.code == 1
    assert "no tables of leaselib's" in did.err
    assert path.read_bytes() == before
    assert list(tmp_path.iterdir()) == [path]


@pytest.mark.parametrize("as_json", [False, True])
def test_a_file_that_is_no_database_is_trouble(do: Any, tmp_path: Path, as_json: bool) -> None:
    """For people on standard error; for programs as JSON."""
    path = tmp_path / "text.db"
    path.write_text("not a database, but a text of some length, repeated. " * 100)
    did = do("status", f"sqlite:///{path}", *(["--json"] if as_json else []))
    assert did.code == 1
    if as_json:
        found = did.json()
        assert found["reachable"] is False
        assert "not a database" in found["error"]
    else:
        assert (did.out, "not a database" in did.err) == ("", True)


# ---- check ----------------------------------------------------------------------------------------------------------


def test_check_says_what_is_well_and_what_to_do_about_the_rest(do: Any, made: Made) -> None:
    made.store.probe()
    made.path.chmod(0o600)
    did = do("check", made.url)
    assert did.code == 0
    assert did.out.splitlines()[-1].startswith("0 trouble, ")
    made.path.parent.chmod(0o755)
    made.path.chmod(0o666)
    did = do("check", made.url)
    assert did.code == 1
    assert did.out.splitlines()[1].startswith("trouble  permissions")
    assert f"chmod o-w {made.path}`" in did.out
    found = do("check", made.url, "--json").json()
    assert found["troubles"] == 1
    assert {finding["what"] for finding in found["findings"] if finding["level"] == "trouble"} == {"permissions"}
    assert all((finding["advice"] is None) == (finding["level"] == "fine") for finding in found["findings"])


def test_check_tries_to_write_and_says_why_that_fails(do: Any, made: Made) -> None:
    made.store.probe()
    with sqlite3.connect(made.path, isolation_level=None) as other:
        other.execute("BEGIN IMMEDIATE")
        did = do("check", made.url, "--timeout", "0.3")
        other.execute("ROLLBACK")
    other.close()
    assert did.code == 1
    assert did.out.splitlines()[1].startswith("trouble  writes")
    assert "database is locked" in did.out


def test_check_names_the_time_zone_data_that_python_uses(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The system's version, by one of two files; else the package's; else advice."""
    monkeypatch.setattr("zoneinfo.TZPATH", (str(tmp_path / "none"), str(tmp_path)))
    assert _check.judge_zones().found.endswith(", the package tzdata's")
    (tmp_path / "Europe").mkdir()
    (tmp_path / "Europe" / "Paris").touch()
    assert _check.judge_zones().found == f"unknown version, the system's in {tmp_path}"
    for name, text, version in (("+VERSION", "2024a\n", "2024a"), ("tzdata.zi", "# version 2025b\n# 2019c\n", "2025b")):
        (tmp_path / name).write_text(text)
        assert _check.judge_zones().found == f"{version}, the system's in {tmp_path}"
    monkeypatch.setattr("zoneinfo.TZPATH", ())
    monkeypatch.setitem(sys.modules, "tzdata", None)
    found = _check.judge_zones()
    assert (found.level, "Install the package tzdata" in found.advice) == ("note", True)


@pytest.mark.parametrize(
    ("judge", "level"),
    [
        (lambda: _check.judge_writes([0.001, 0.4]), "fine"),
        (lambda: _check.judge_writes([0.001, 0.5]), "note"),
        (lambda: _check.judge_writes([0.001, 3.0]), "trouble"),
        (lambda: _check.judge_clock(Clock(NOW, "", 0.9, 0.001)), "fine"),
        (lambda: _check.judge_clock(Clock(NOW, "", -1.4, 0.5)), "fine"),
        (lambda: _check.judge_clock(Clock(NOW, "", -60.0, 0.5)), "note"),
    ],
)
def test_slow_answers_and_clocks_apart_are_told(judge: Callable[[], Finding], level: str) -> None:
    found = judge()
    assert (found.level, bool(found.advice)) == (level, level != "fine")


def test_advice_stands_below_what_it_is_about_and_fits_the_terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_text, "columns", lambda: 60)
    rows = [{"STATE": "trouble", "WHAT": "eviction", "FOUND": "x"}, {"STATE": "fine", "WHAT": "b", "FOUND": "x" * 200}]
    lines = _text.table("STATE WHAT FOUND", rows, [["word " * 60 + "end"], []])
    assert [line.split()[0] for line in lines if not line.startswith(" ")] == ["STATE", "trouble", "fine"]
    assert lines[-2].endswith("end")
    assert max(map(_text.width_of, lines)) <= 60


# ---- status ---------------------------------------------------------------------------------------------------------


def test_status_of_a_store_without_jobs_says_so(do: Any, made: Made) -> None:
    did = do("status", made.url)
    assert did.code == 0
    assert "no job has started a run here yet" in did.out
    assert do("status", made.url, "--json").json()["jobs"] == []


def test_status_shows_the_newest_run_of_each_job_and_its_lease(
    do: Any, made: Made, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A run that failed is no trouble of the store's."""
    now_ms = made.clock.now_ms()  # stands still, for a busy machine takes seconds for what follows
    monkeypatch.setattr(made.clock, "now_ms", lambda: now_ms)
    monkeypatch.setattr(_clock.SystemClock, "wall_ms", lambda clock: now_ms)
    made.run("ended", 100)
    made.run("broken", 100, "failed", error="ValueError: no")
    made.run("live", 5, None, lease=1000)
    made.run("dead", 100, None, lease=10)
    made.run("leaving", 100, "released")
    did = do("status", made.url)
    assert did.code == 0
    assert "success" in did.row("ended")
    assert "99 s" in did.row("ended")
    assert "failed" in did.row("broken")
    assert "running, 16 min left" in did.row("live")
    assert "expired 90 s ago" in did.row("dead")
    assert "released 99 s ago" in did.row("leaving")
    assert "1 open" in did.row("dead")
    assert "1 ok" in did.row("ended")


def test_status_counts_a_jobs_newest_runs_and_lists_older_unfinished_ones(do: Any, made: Made) -> None:
    """An old run that nobody ended must not hide behind newer ones."""
    old = made.run("sync", 5000, None, lease=10_000, runner="old-runner")
    for n in range(COUNTED + 5):
        made.run("sync", 1000 - n, "failed" if n % 10 == 0 else "success", history_size=1000)
    found = do("status", made.url, "--json").json()["jobs"][0]
    assert found["counted"] == COUNTED
    assert sum(found["counts"].values()) == COUNTED
    assert found["counts"]["failed"] == 10
    assert [run["slot"] for run in found["unfinished"]] == [formatting.format_iso(old)]
    did = do("status", made.url)
    assert "90 ok, 10 failed, 1 open" in did.out
    newest, older = did.out.splitlines()[-2:]
    assert "success" in newest
    assert "old-runner" in older


def test_status_json_has_every_figure(do: Any, made: Made) -> None:
    slot = made.run("sync", 10, None, lease=100, runner="api-7", checkpoint='{"at": 3}')
    did = do("status", made.url, "--json")
    found = did.json()
    assert (did.code, found["reachable"], found["namespace"], found["store"]) == (0, True, "default", made.url)
    assert found["clock_offset"] == pytest.approx(0, abs=0.5)
    assert abs(datetime.fromisoformat(found["now"].replace("Z", "+00:00")).timestamp() - time.time()) < 30
    run = found["jobs"][0]["last"]
    assert run["slot"] == formatting.format_iso(slot)
    assert (run["status"], run["attempt"], run["runner"], run["lease"]) == ("running", 1, "api-7", 100)
    assert run["lease_state"] == "live"
    assert 60 < run["lease_left"] <= 91
    assert 10 <= run["age"] < 40
    assert run["checkpoint"] == {"at": 3}
    assert run["attempts"][0]["outcome"] is None


def test_a_malformed_record_is_trouble_and_hides_no_other_job(do: Any, made: Made) -> None:
    """Shown as malformed, with what is wrong and where."""
    made.run("bad", 50)
    made.run("good", 50)
    made.edit(
        "UPDATE leaselib_runs SET status = ? WHERE job_id = (SELECT id FROM leaselib_jobs WHERE name = 'bad')", HOSTILE
    )
    did = do("status", made.url)
    assert did.code == 1
    assert "unreadable" in did.row("bad")
    assert "success" in did.row("good")
    assert "no run that leaselib writes" in did.out
    assert not set(did.out) & set("\x1b\x07\x9b\u202e")
    did = do("status", made.url, "--json")
    found = did.json()
    assert (did.code, found["malformed"]) == (1, 1)
    assert {job["job"]: job["error"] is None for job in found["jobs"]} == {"bad": False, "good": True}
    assert do("runs", made.url, "bad").code == 1
    assert "malformed" in do("runs", made.url, "bad", "--json").json()["error"]


def test_stored_text_reaches_no_terminal_as_it_is(do: Any, made: Made) -> None:
    """Names, runners, errors and checkpoints are written by others."""
    for _ in range(2):
        made.run("evil", 50, "failed", error=HOSTILE, checkpoint=json.dumps({HOSTILE: HOSTILE}))
        made.edit("UPDATE leaselib_runs SET runner = ?", HOSTILE)
        made.edit("UPDATE leaselib_jobs SET name = ? WHERE id = 1", HOSTILE)
    shown = [
        do("status", made.url, "--tokens"),
        do("runs", made.url, "evil"),
        do("runs", made.url, "evil", "--attempts"),
        do("watch", made.url, "--count", "1"),
        do("runs", made.url, "unknown"),
    ]
    for did in shown:
        assert not set(did.out + did.err) & set("\x1b\x07\x9b\u202e")
    assert r"\x1b[2J" in shown[0].out
    for argv in (("status", made.url), ("runs", made.url, "evil"), ("watch", made.url, "--count", "1")):
        did = do(*argv, "--json")
        assert not set(did.out) & set("\x1b\u202e")
        assert HOSTILE in _texts(did.json())


def _texts(value: Any) -> list[str]:
    if isinstance(value, dict):
        return [text for pair in value.items() for part in pair for text in _texts(part)]
    if isinstance(value, list):
        return [text for part in value for text in _texts(part)]
    return [value] if isinstance(value, str) else []


def test_tokens_are_shown_only_if_asked_for(do: Any, made: Made) -> None:
    """Who has a token can end that run."""
    made.run("sync", 50)
    made.run("sync", 40, None)
    commands = [("status", made.url), ("runs", made.url, "sync"), ("runs", made.url, "sync", "--attempts")]
    for argv in commands:
        for form in ([], ["--json"]):
            assert "secret-token" not in do(*argv, *form).out
            assert "secret-token" in do(*argv, *form, "--tokens").out
    assert "secret-token" not in do("watch", made.url, "--count", "1", "--json").out


@pytest.mark.parametrize("width", [20, 40, 80, 200])
def test_tables_stay_usable_with_any_name(do: Any, made: Made, width: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """On a terminal no line is wider than it, and the columns stay in line; in a pipe every name is there in full."""
    for name in NAMES:
        made.run(name, 50, runner=name)
    did = do("status", made.url)
    assert all(formatting.escape(name) in did.out for name in NAMES)
    monkeypatch.setattr(_text, "columns", lambda: width)
    lines = [line.replace("\u2068", "").replace("\u2069", "") for line in do("status", made.url).out.splitlines()]
    assert max(map(_text.width_of, lines)) <= width
    table = lines[lines.index("") + 1 :]
    assert len(table) == len(NAMES) + 1
    if width >= 80:
        where = _text.width_of(table[0].partition("STATE")[0])
        assert {_text.width_of(line.partition("success")[0]) for line in table[1:]} == {where}


# ---- runs -----------------------------------------------------------------------------------------------------------


def test_runs_are_newest_first_and_at_most_limit(do: Any, made: Made) -> None:
    """Twenty unless told otherwise."""
    slots = [formatting.format_iso(made.run("sync", 100 - n)) for n in range(25)]
    found = do("runs", made.url, "sync", "--json").json()["runs"]
    assert [run["slot"] for run in found] == slots[:4:-1]
    found = do("runs", made.url, "sync", "--json", "--limit", "3").json()["runs"]
    assert [run["slot"] for run in found] == slots[:-4:-1]
    assert len(do("runs", made.url, "sync", "--limit", "3").out.splitlines()) == 1 + 3


def test_runs_with_attempts_tell_what_each_ended_with(do: Any, made: Made) -> None:
    slot = made.run("sync", 500, None, lease=10, runner="first")
    made.run("sync", 400, "released", slot=slot, takeover_of=1, runner="second", checkpoint='"half-way"')
    assert 'checkpoint: "half-way"' in do("runs", made.url, "sync", "--attempts").out
    made.run("sync", 300, "failed", slot=slot, takeover_of=2, runner="third", error="ValueError: " + "long " * 100)
    did = do("runs", made.url, "sync", "--attempts")
    assert did.code == 0
    assert "attempt 1: expired after 10 s" in did.out
    assert "attempt 2: handed-over after 1.0 s" in did.out
    assert "attempt 3: failed after 1.0 s" in did.out
    assert "ValueError: " + "long " * 99 in did.out
    log = do("runs", made.url, "sync", "--json").json()["runs"][0]["attempts"]
    assert [(a["number"], a["runner"], a["outcome"]) for a in log] == [
        (1, "first", "expired"),
        (2, "second", "handed-over"),
        (3, "third", "failed"),
    ]


def test_a_misspelt_job_gets_a_line_however_many_there_are(do: Any, made: Made) -> None:
    """With the name that is meant, or some of those that there are."""
    for name in ("report", *(f"{n} {'x' * 190}" for n in range(50))):
        made.run(name, 50)
    for command in ("runs", "purge"):
        did = do(command, made.url, "raport")
        assert (did.code, did.out) == (1, "")
        assert "'raport'" in did.err
        assert "do you mean 'report'?" in did.err
        did = do(command, made.url, "y" * 10_000)
        assert (did.code, did.err.count("\n")) == (1, 1)
        assert len(did.err) < 600
    assert "'report'" in do("runs", made.url, "raport", "--json").json()["error"]


@pytest.mark.parametrize("name", NAMES)
def test_a_job_is_found_by_its_name_whatever_that_is(do: Any, made: Made, name: str) -> None:
    """After `--`, so that it may begin with a dash."""
    made.run(name, 50)
    assert do("runs", made.url, "--json", "--", name).json()["runs"][0]["job"] == name


@pytest.mark.parametrize(("refused", "words"), [(1, ""), (3, ", 3 in a row")])
def test_why_a_slot_did_not_run_is_told(do: Any, made: Made, refused: int, words: str) -> None:
    """By `status` and `runs`, for people and for programs, also when newer runs have started; and once by `watch`."""
    first = made.run("import", 100, None, lease=1000)
    made.news()
    for n in range(1, refused + 1):
        late = made.store.claim("import", first + timedelta(seconds=n), f"late-{n}", "api-2", max_late=10**6)
        assert late.outcome == "overlap"
    slot = first + timedelta(seconds=refused)
    told = f"skipped slot {formatting.format_time(slot, made.store.now())}{words}: another run was still at work"
    assert made.news() == [told]
    made.run("import", 10)
    assert "skipped" not in " ".join(made.news())
    known = {"slot": formatting.format_iso(slot), "reason": "overlap", "count": refused}
    assert told in do("status", made.url).out
    assert told in do("runs", made.url, "import").out
    assert do("status", made.url, "--json").json()["jobs"][0]["skipped"] == known
    assert do("runs", made.url, "import", "--json").json()["skipped"] == known


def test_each_reason_of_stores_has_words() -> None:
    """Those for which only instances skip never get there."""
    assert set(SKIP_REASONS) == set(get_args(SkipReason)) - {"missed", "busy"}


# ---- purge ----------------------------------------------------------------------------------------------------------


def test_of_a_purged_job_status_tells_what_is_left(do: Any, made: Made) -> None:
    """Its name while a claim could ask for a run that it had, then nothing."""
    made.run("new", 50)
    made.run("old", 500, max_late=10)
    for name in ("new", "old"):
        assert do("purge", made.url, name, "--json").json() == {"job": name, "removed": 1, "unfinished": 0}
    assert "no runs" in do("status", made.url).row("new")
    assert [job["job"] for job in do("status", made.url, "--json").json()["jobs"]] == ["new"]
    did = do("runs", made.url, "new")
    assert (did.code, did.out) == (0, "no runs are kept of this job\n")
    assert do("runs", made.url, "old").code == 1


def test_purge_removes_ended_runs_and_says_how_many(do: Any, made: Made) -> None:
    """Of that job only; the unfinished one stays, and is mentioned."""
    for n in range(3):
        made.run("sync", 50 - n)
    made.run("sync", 40, None, lease=1000)
    made.run("other", 50)
    did = do("purge", made.url, "sync")
    assert did.code == 0
    assert "runs of job 'sync' removed: 3" in did.out
    assert "left as they are: 1" in did.out
    assert [(act.verb, act.job) for act in made.store.acts()] == [("purge", "sync")]
    assert [run.status for run in made.store.runs("sync")] == ["running"]
    assert len(made.store.runs("other")) == 1
    assert do("purge", made.url, "sync", "--json").json() == {"job": "sync", "removed": 0, "unfinished": 1}


def test_purge_with_force_does_not_ask_without_a_terminal(do: Any, made: Made, monkeypatch: pytest.MonkeyPatch) -> None:
    made.run("sync", 40, None, lease=1000)
    monkeypatch.setattr("sys.stdin", io.StringIO(""))
    did = do("purge", made.url, "sync", "--force", "--json")
    assert (did.code, did.json(), did.err) == (0, {"job": "sync", "removed": 1, "unfinished": 0}, "")


class Keyboard(io.StringIO):
    """What somebody types."""

    def isatty(self) -> bool:
        return True


@pytest.mark.parametrize(("typed", "code"), [("y\n", 0), ("YES\n", 0), ("n\n", 1), ("\n", 1), ("", 1)])
def test_purge_with_force_asks_on_a_terminal_before_a_live_run_goes(
    do: Any, made: Made, monkeypatch: pytest.MonkeyPatch, typed: str, code: int
) -> None:
    """On standard error, so that the output stays the result; no answer is no."""
    made.run("sync", 40, None, lease=1000)
    monkeypatch.setattr("sys.stdin", Keyboard(typed))
    did = do("purge", made.url, "sync", "--force")
    assert did.code == code
    assert "1 with a live lease" in did.err
    assert len(made.store.runs("sync")) == code


def test_purge_asks_nothing_if_no_run_is_unfinished_or_yes_was_given(
    do: Any, made: Made, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Nothing is typed, so that a question would be answered with no."""
    monkeypatch.setattr("sys.stdin", Keyboard(""))
    made.run("sync", 50)
    assert do("purge", made.url, "sync", "--force").code == 0
    made.run("sync", 40, None, lease=1000)
    assert do("purge", made.url, "sync", "--force", "--yes").code == 0
    assert made.store.runs("sync") == []


def test_purge_with_force_clears_away_what_is_malformed(do: Any, made: Made) -> None:
    """Which is what one purges it for."""
    made.run("sync", 50, None)
    made.edit("UPDATE leaselib_runs SET token = x'00ff'")
    assert do("status", made.url).code == 1
    did = do("purge", made.url, "sync", "--force", "--json")
    assert (did.code, did.json()["removed"]) == (0, 1)
    assert do("status", made.url).code == 0


# ---- watch ----------------------------------------------------------------------------------------------------------


def test_watch_prints_the_table_once_and_json_once_per_look(do: Any, made: Made) -> None:
    """In a pipe, that is."""
    made.run("sync", 50)
    did = do("watch", made.url, "--count", "3", "--interval", "0.01")
    assert did.code == 0
    assert did.out.count("sync") == 1
    did = do("watch", made.url, "--count", "3", "--interval", "0.01", "--json")
    assert [json.loads(line)["jobs"][0]["job"] for line in did.out.splitlines()] == ["sync"] * 3


def test_watch_goes_on_when_the_store_is_away_and_says_when_it_is_back(
    do: Any, made: Made, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each is said once; the code is that of the last look. A file that is gone is not made anew."""
    made.run("sync", 50)
    made.store.close()
    away = made.path.with_name("away.db")
    moves = iter([lambda: made.path.rename(away), lambda: None, lambda: away.rename(made.path)])

    monkeypatch.setattr("leaselib._util.clock.sleep", lambda seconds: next(moves)())
    did = do("watch", made.url, "--count", "4")
    assert did.code == 0
    assert did.err.count("no file") == 1
    assert did.out.count("answers again") == 1
    moves = iter([lambda: made.path.rename(away)])
    did = do("watch", made.url, "--count", "2", "--json")
    assert did.code == 1
    assert [json.loads(line)["reachable"] for line in did.out.splitlines()] == [True, False]
    assert not made.path.exists()


def test_changes_tell_a_runs_whole_life(made: Made) -> None:
    """Start, death, takeover, hand-over, end: each once, none of them twice."""
    assert made.news() == []
    slot = made.run("sync", 500, None, lease=10_000, runner="a")
    assert made.news() == ["attempt 1 started on a: scheduled"]
    made.edit("UPDATE leaselib_runs SET lease_end_ms = started_ms")
    assert made.news() == ["the lease of a ran out"]
    assert made.news() == []
    made.run("sync", 400, None, slot=slot, takeover_of=1, runner="b", lease=10_000)
    assert made.news() == ["attempt 2 started on b: takeover from a"]
    assert made.store.release("sync", slot, "secret-token-2")
    assert made.news() == ["released by b, which is stopping"]
    assert made.news() == []
    made.run("sync", 300, "failed", slot=slot, takeover_of=2, runner="c", error="no")
    assert made.news() == ["attempt 3 started on c: hand-over from b", "failed after 1.0 s on c: no"]
    made.store.purge("sync")
    assert made.news() == []


@pytest.mark.parametrize("passed", [1, 2, 30])
@pytest.mark.parametrize("open_before", [0, 1, 2])
def test_changes_tell_all_runs_that_passed_between_two_looks(made: Made, passed: int, open_before: int) -> None:
    """Also the ends of those that were open before; and the store is asked for no other job's runs."""
    made.run("other", 600)
    made.run("sync", 600)
    slots = [made.run("sync", 500 - n, None, lease=10_000) for n in range(open_before)]
    made.news()
    with mock.patch.object(made.store, "runs", wraps=made.store.runs) as runs:
        assert made.news() == []
        assert runs.call_count == 0
        for n, slot in enumerate(slots):
            assert made.store.finish("sync", slot, f"secret-token-{n + 3}", "failed", f"{n}")
        for n in range(passed):
            made.run("sync", 400 - n, runner=f"r{n}")
        told = made.news()
        assert {call.args[0] for call in runs.call_args_list} <= {"sync"}
    assert [line.rpartition(" ")[2] for line in told[:open_before]] == [f"{n}" for n in range(open_before)]
    lives = [(f"attempt 1 started on r{n}: scheduled", f"success after 1.0 s on r{n}") for n in range(passed)]
    assert told[open_before:] == [line for life in lives for line in life]
    assert made.news() == []


def test_an_old_record_that_cannot_be_read_hides_no_change(made: Made) -> None:
    made.run("sync", 600)
    made.run("sync", 500)
    made.edit("UPDATE leaselib_runs SET attempt = -1 WHERE token = 'secret-token-1'")
    made.news()
    made.run("sync", 400, runner="b")
    assert made.news() == ["attempt 1 started on b: scheduled", "success after 1.0 s on b"]


def test_changes_tell_a_reset_and_a_malformed_record_once(made: Made) -> None:
    made.run("sync", 50)
    made.news()
    made.edit("UPDATE leaselib_meta SET epoch = '1-other'")
    assert made.news() == ["the store was emptied or replaced: it has another epoch"]
    made.edit("UPDATE leaselib_runs SET attempt = -1")
    (text,) = made.news()
    assert text.startswith("can't be read: ")
    assert made.news() == []


# ---- text -----------------------------------------------------------------------------------------------------------


@given(st.text())
def test_escaped_text_is_one_line_that_a_terminal_only_prints(text: str) -> None:
    """Whatever it was; what prints is left alone."""
    shown = formatting.escape(text)
    assert shown.isprintable()
    if text.isprintable():
        assert shown == text


@given(st.text(), st.integers(1, 30))
def test_a_cut_text_is_never_wider_than_wanted(text: str, width: int) -> None:
    """A text that fits is left alone."""
    shown = formatting.escape(text)
    short = _text.cut(shown, width)
    assert _text.width_of(short) <= width
    if _text.width_of(shown) <= width:
        assert short == shown


@given(st.lists(st.tuples(st.text(max_size=40), st.text(max_size=40)), max_size=5), st.integers(1, 60))
def test_no_line_of_a_table_is_wider_than_the_terminal(rows: list[tuple[str, str]], width: int) -> None:
    with mock.patch.object(_text, "columns", return_value=width):
        lines = _text.table("JOB TWO", [{"JOB": job, "TWO": two} for job, two in rows])
    assert max(map(_text.width_of, lines)) <= width


@given(st.text(), st.integers(1, 30), st.integers(0, 8))
def test_a_wrapped_text_fits_and_loses_nothing_but_blanks(text: str, width: int, indent: int) -> None:
    with mock.patch.object(_text, "columns", return_value=width):
        lines = _text.wrapped(text, indent)
    assert max(map(_text.width_of, lines)) <= max(width, indent + 2)
    assert "".join(lines).replace(" ", "") == _text.escape(text).replace(" ", "")


def test_a_right_to_left_text_is_isolated_on_a_terminal_only(monkeypatch: pytest.MonkeyPatch) -> None:
    """So that the columns beside it keep their order there, and a program finds the name as it is."""
    rows = [{"JOB": "שלום", "N": "1"}]
    assert _text.table("JOB N", rows)[1] == "שלום  1"
    monkeypatch.setattr(_text, "columns", lambda: 80)
    assert "\u2068שלום\u2069" in _text.table("JOB N", rows)[1]


@pytest.mark.parametrize(
    ("seconds", "words"),
    [(-1, "0.0 s"), (0.04, "0.0 s"), (9.94, "9.9 s"), (9.96, "9 s"), (119, "119 s"), (120, "2 min"), (7199, "119 min"),
     (7200, "2 h"), (172_800, "2 d"), (1e11, "1157407 d")],
)  # fmt: skip
def test_durations_are_in_words_that_fit(seconds: float, words: str) -> None:
    assert formatting.format_duration(seconds) == words


def test_a_date_is_shown_unless_it_is_todays() -> None:
    """And milliseconds only where there are some."""
    assert formatting.format_time(NOW, NOW) == "08:00:00Z"
    assert formatting.format_time(NOW - timedelta(days=1, milliseconds=5), NOW) == "2027-01-14 07:59:59.995Z"
