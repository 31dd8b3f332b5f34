"""A dashboard asked through WSGI, and a store in memory with something to show. Used by the test's thread."""

from __future__ import annotations

import io
import itertools
import json
import re
from collections.abc import Sequence
from datetime import datetime
from html.parser import HTMLParser
from typing import Any, NamedTuple
from urllib.parse import urlencode
from wsgiref.util import setup_testing_defaults
from wsgiref.validate import validator

from leaselib import MemoryStore, StoreError
from leaselib._model.requests import PutEntry, Request
from leaselib._util.clock import from_ms, to_ms
from leaselib.dashboard._html import VOID
from tests.support.instance_info import appear


class Got(NamedTuple):
    """An answer."""

    status: int
    headers: dict[str, str]
    body: str

    @property
    def text(self) -> str:
        """What people read of it."""
        reader = Reader()
        reader.feed(self.body)
        return " ".join("".join(reader.words).split())

    def all(self, pattern: str) -> list[str]:
        """What is found in its HTML."""
        return re.findall(pattern, self.body)


class Reader(HTMLParser):
    """What a browser would make of it: its elements, each closed in order, and its words."""

    def __init__(self) -> None:
        super().__init__()
        self.words: list[str] = []
        self.tags: list[tuple[str, dict[str, str | None]]] = []
        self.open: list[str] = []

    def handle_starttag(self, tag: str, attributes: list[tuple[str, str | None]]) -> None:
        self.tags.append((tag, dict(attributes)))
        if tag not in VOID:
            self.open.append(tag)
        self.words.append(" ")

    def handle_endtag(self, tag: str) -> None:
        assert self.open.pop() == tag
        self.words.append(" ")

    def handle_data(self, data: str) -> None:
        self.words.append(data)


def ask(app: Any, page: str = "/", form: dict[str, str] | None = None, **environ: str) -> Got:
    """Sends a request, and checks that both sides keep to WSGI."""
    path, _, query = page.partition("?")
    sent = urlencode(form or {}).encode()
    given: dict[str, Any] = {"SCRIPT_NAME": "", "PATH_INFO": path, "QUERY_STRING": query, **environ}
    given["wsgi.input"] = io.BytesIO(sent)
    if form is not None:
        given |= {"REQUEST_METHOD": "POST", "CONTENT_LENGTH": str(len(sent)),
                  "CONTENT_TYPE": "application/x-www-form-urlencoded"}  # fmt: skip
    setup_testing_defaults(given)
    told: list[Any] = []
    answer = validator(app)(given, lambda status, headers, exc_info=None: told.extend((status, headers)))
    body = b"".join(answer).decode()
    answer.close()
    return Got(int(told[0][:3]), dict(told[1]), body)


class Filled:
    """A store in memory, and what a test puts into it."""

    def __init__(self) -> None:
        self.store = MemoryStore()
        self._numbers, self._first_ms = itertools.count(), to_ms(self.store.now()) - 5000

    def run(self, job: str = "sync", end: str | None = "success", error: str | None = None, **claim: Any) -> datetime:
        """A run that starts now; ended at once unless `end` is None."""
        number = next(self._numbers)
        slot, token = from_ms(self._first_ms + number), f"secret-{number}"
        claim = {"overlap": "allow", "max_late": 10**6, "runner": "api-1", **claim}
        checkpoint = claim.pop("checkpoint", None)
        assert self.store.claim(job, slot, token, **claim).outcome == "won"
        if checkpoint is not None:
            self.store.heartbeat(job, slot, token, 30, checkpoint)
        if end is not None:
            self.store.finish(job, slot, token, end, error)  # type: ignore[arg-type]
        return slot

    def progress(self, job: str, slot: datetime, done: float, total: float, text: str) -> None:
        """That run's handler has told how far it is, and nothing since."""
        self.store.execute(
            [PutEntry("progress", f"{to_ms(slot)} {job}", json.dumps([done, total, text, to_ms(slot)]))], 1
        )

    def appear(self, job: str, schedule: str) -> None:
        """An instance tells that it has had that job for an hour."""
        appear(self.store, "api-1", {job: schedule}, to_ms(self.store.now()) - 3_600_000)


class Away(MemoryStore):
    """A store that can be away."""

    away = False

    def execute(self, calls: Sequence[Request], timeout: float) -> list[Any]:
        if self.away:
            return [StoreError("no route to 10.0.0.7", transient=True) for _ in calls]
        return super().execute(calls, timeout)
