"""Sample data and result objects for command-line tests."""

import io
import itertools
import json
import re
import sqlite3
from contextlib import closing, contextmanager
from typing import NamedTuple

from leaselib import (
    SQLiteStore,
)
from leaselib._util.clock import SystemClock, from_ms
from leaselib.cli._output import display_width
from leaselib.cli._parser import parse_arguments
from leaselib.cli._rendering.changes import snapshot_changes
from leaselib.cli._store import read_snapshot
from tests.support.records.instance_info import register_instance

HOSTILE_TEXT = "\x1b[2J\x1b]0;owned\x07<script>&\u202e\x9b31m"
AWKWARD_NAMES = [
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


def assert_no_control_characters(text):
    assert not set(text) & set("\x1b\x07\x9b\u202e"), text


class TerminalInput(io.StringIO):
    """Standard input on which a person answers questions."""

    def isatty(self):
        return True


class CommandResult(NamedTuple):
    """A command's exit code and output."""

    code: int
    out: str
    err: str

    def json(self):
        """Parse the output, which must be exactly one line."""
        assert self.out.endswith("\n"), self
        assert self.out.count("\n") == 1, self
        return json.loads(self.out)

    def row(self, prefix):
        """Return the only output line that starts with the prefix."""
        (line,) = [line for line in self.out.splitlines() if line.startswith(prefix)]
        return line


class ShiftedClock:
    """The system clock with an adjustable offset, for writing records in the past or future."""

    def __init__(self):
        self.offset_s = 0
        self._frozen_ms = None

    def boot_ms(self):
        return SystemClock().boot_ms()

    def wall_ms(self):
        return (self._frozen_ms or SystemClock().wall_ms()) + round(self.offset_s * 1000)

    @contextmanager
    def frozen(self, *, ago=0):
        """Stop the clock `ago` seconds in the past, so that records get exact times even on a busy machine."""
        original_offset_s = self.offset_s
        self._frozen_ms = SystemClock().wall_ms()
        self.offset_s -= ago
        try:
            yield
        finally:
            self._frozen_ms = None
            self.offset_s = original_offset_s


class SampleDatabase:
    """A SQLite store that a test fills. Its claims use the tokens secret-token-1, secret-token-2 and so on."""

    def __init__(self, path):
        self.path = path
        self.url = f"sqlite:///{path}"
        self.clock = ShiftedClock()
        self.store = SQLiteStore(path, clock=self.clock)
        self._token_numbers = itertools.count(1)
        self._snapshot = None

    def add_run(self, job="sync", state="success", *, ago=60, slot=None, error=None, checkpoint=None, **claim_options):
        """Add an attempt that started `ago` seconds ago and reached `state` one second later. Return its slot."""
        token = f"secret-token-{next(self._token_numbers)}"
        options = {"overlap": "allow", "max_late": 10**6, "runner": "api-1", "lease": 10_000, **claim_options}
        with self.clock.frozen(ago=ago):
            slot = slot or from_ms(self.clock.wall_ms())
            assert self.store.claim(job, slot, token, **options).outcome == "won"
            self.clock.offset_s += 1
            if checkpoint is not None:
                assert self.store.heartbeat(job, slot, token, options["lease"], checkpoint)
            if state == "released":
                assert self.store.release(job, slot, token)
            elif state != "running":
                assert self.store.finish(job, slot, token, state, error)
        return slot

    def add_instance(self, name, jobs, *, started_ago=3600, seen_ago=0):
        started_ms = self.clock.wall_ms() - started_ago * 1000
        with self.clock.frozen(ago=seen_ago):
            register_instance(self.store, name, jobs, started_ms)

    def sql(self, statement, *parameters):
        """Modify the file directly, bypassing the store's validation."""
        with closing(sqlite3.connect(self.path)) as connection, connection:
            connection.execute(statement, parameters)

    def poll_changes(self):
        """Return what `watch` would report since the previous call, without the job and slot prefixes."""
        previous = self._snapshot
        self._snapshot = read_snapshot(self.store, parse_arguments(["watch"], self.url))
        lines = snapshot_changes(self.store, previous or self._snapshot, self._snapshot, 5)
        return [line.rpartition("  ")[2] for line in lines]


def lines_wider_than(width, lines):
    """Return the lines that should have been wrapped. A suggested command stays whole, so that it can be pasted."""
    too_wide = [line for line in lines if display_width(line) > width]
    return [line for line in too_wide if not re.fullmatch(r" *`(\S+ -m )?leaselib [^`]*`\S?", line)]
