"""Acts: what people may do from a page, and how the dashboard knows that they meant it.

Whoever may do what, and under which name it is told, the application decides for each act. That a request comes from a
page of the dashboard, and not from one elsewhere that the same browser has open, is seen in two ways; both must hold:

- The browser says so itself (`Sec-Fetch-Site`). Where it doesn't, as over plain HTTP, `Origin` must be the host that
  was asked. Programs that are no browsers say neither, and nobody can have them send what they don't mean.
- Each form has a token, signed for its user's name and good for a day. No other site can read one, and whoever may look
  at the dashboard can't use his own in somebody else's name.

All processes sign with the same key: an application's own, or one that the first of them leaves on the store's board.
Whoever may read that board can forge tokens, but neither `Origin` nor a user's right.
"""

from __future__ import annotations

import hashlib
import hmac
import re
from collections.abc import Callable, Mapping
from datetime import datetime, timedelta
from typing import Any
from urllib.parse import urlsplit

from leaselib._model.requests import ListEntries, PutEntry
from leaselib._monitoring.display import lease_state
from leaselib._monitoring.overview import JobView, read_schedule
from leaselib._util import clock, randomness
from leaselib._util.clock import from_ms, to_ms
from leaselib._util.timeparse import parse_duration
from leaselib.dashboard._html import Html, element
from leaselib.errors import ConfigurationError, StoreError
from leaselib.schedules import Cron, Every, Schedule, schedule_of
from leaselib.stores import Store, _admin

Authorize = Callable[[dict[str, Any], str, str], "str | None"]
"""Given a request's environ, an act of `ACTS` and a job: the user's name, or None if he may not."""
ACTS = ("run", "pause", "resume", "reschedule", "cancel", "purge")
DONE = {
    "run": "An instance has started it.",
    "pause": "Paused.",
    "resume": "Resumed.",
    "reschedule": "Rescheduled.",
    "cancel": "Cancelled: its handler is told to stop.",
    "purge": "The history is gone.",
}
HOURS = {"": "until resumed", "1": "for an hour", "8": "for 8 hours", "24": "for a day", "168": "for a week"}
TOKEN_MS = 24 * 3_600_000
TAKEN_UP_S = 10.0
"""So long an instance has to begin a run that somebody asked for: it looks twice in that time."""


class Refused(Exception):
    """Why an act wasn't done, in words for whoever asked."""


def number(text: str) -> int:
    """The whole number that a browser sent; 0 if it is none."""
    return int(text) if re.fullmatch("[0-9]{1,14}", text) else 0


class Key:
    """Signs and checks tokens."""

    def __init__(self, store: Store, secret: str | None) -> None:
        self._store, self._secret = store, secret

    def sign(self, name: str) -> str:
        """A token for that user's forms."""
        at_ms = clock.SYSTEM.wall_ms()
        return f"{at_ms}-{_mac(self._keys()[0], name, at_ms)}"

    def holds(self, token: str, name: str) -> bool:
        """Whether it was signed for that user, less than a day ago."""
        at, _, mac = token.partition("-")
        if abs(clock.SYSTEM.wall_ms() - number(at)) >= TOKEN_MS:  # machines' clocks may differ
            return False
        return any(hmac.compare_digest(_mac(key, name, number(at)).encode(), mac.encode()) for key in self._keys())

    def _keys(self) -> list[str]:
        """The given key, or those on the board, oldest first. Two processes may both have been the first."""
        if self._secret is not None:
            return [self._secret]
        for _ in range(2):
            (notices,) = self._store.send_requests([ListEntries("dashboard")], _admin.TIMEOUT_S)
            if notices:
                return [text for _, _, text in notices]
            fresh = PutEntry("dashboard", randomness.SYSTEM.token(), randomness.SYSTEM.token())
            self._store.send_requests([fresh], _admin.TIMEOUT_S)
        raise StoreError("this store has no board, so that nobody can act from a dashboard")


def _mac(key: str, name: str, at_ms: int) -> str:
    return hmac.new(key.encode(), f"{at_ms} {name}".encode(), hashlib.sha256).hexdigest()


def is_own(environ: Mapping[str, Any]) -> bool:
    """Whether the browser says that the request comes from a page of this site. Others than browsers say nothing."""
    site = environ.get("HTTP_SEC_FETCH_SITE")
    if site is not None:
        return bool(site == "same-origin")
    origin = environ.get("HTTP_ORIGIN")
    if origin is None:
        return True
    # A proxy may ask for another host than the browser did; then it tells of that one, as no page elsewhere can.
    asked = {environ.get("HTTP_HOST"), *str(environ.get("HTTP_X_FORWARDED_HOST", "")).replace(" ", "").split(",")}
    return urlsplit(origin).netloc in asked - {"", None}


def do(store: Store, act: str, job: str, by: str, given: Mapping[str, str]) -> None:
    """Does it. What was typed stands in `given`.

    Raises:
        Refused: it can't be done so.
    """
    why = given.get("why", "")
    try:
        if act == "pause":
            hours = given.get("hours", "")
            until = store.now() + timedelta(hours=int(hours)) if hours in HOURS and hours else None
            store.pause(job, until=until, why=why, by=by)
        elif act == "resume":
            store.resume(job, why=why, by=by)
        elif act == "reschedule":
            store.reschedule(job, typed_schedule(given.get("schedule", "")), why=why, by=by)
        elif act == "cancel":
            if not store.cancel(job, from_ms(number(given.get("slot", ""))), why=why, by=by):
                raise Refused("That run has ended meanwhile.")
        elif act == "purge":
            _admin.purge(store, job, why=why, by=by)
        else:
            _run(store, job, by, why)
    except ConfigurationError as error:
        raise Refused(str(error)) from error


def _run(store: Store, job: str, by: str, why: str) -> None:
    try:
        store.run_now(job, wait=TAKEN_UP_S, why=why, by=by)
    except StoreError as error:
        (state,) = store.status([job])  # if that fails too, it is the store that is away
        now = store.now()
        if any(lease_state(run, now)[0] == "live" for run in state.unfinished):
            raise Refused("No instance has begun another run so far: one of this job is at work.") from error
        raise Refused("No instance has begun it so far: none that runs has this job, or all are busy.") from error


def typed_schedule(text: str) -> Schedule | None:
    """What somebody typed: `every 5 minutes`, or a cron expression with or without a time zone; nothing takes it back.

    Raises:
        ConfigurationError: it is neither.
    """
    text = " ".join(text.split())
    if not text:
        return None
    if text.startswith("cron "):
        return schedule_of(text)
    if (interval := parse_duration(text.removeprefix("every "))) is not None:
        return Every(interval)
    if text.startswith("every "):
        raise ConfigurationError(f"{text!r:.100} is no interval: write one such as every 30 s or every 1h30min")
    expression, _, zone = text.rpartition(" ")
    try:
        return Cron(text)
    except ConfigurationError:
        if zone[:1].isalpha() and len(expression.split()) in (1, 5, 6):
            return Cron(expression, zone)
        raise


# ---- forms -----------------------------------------------------------------------------------------------------------


class Forms:
    """The forms of one job's page, for whoever asked for it: those of the acts that he may do."""

    def __init__(self, names: Mapping[str, str], key: Key, job: str) -> None:
        self._tokens = {act: key.sign(name) for act, name in names.items()}
        self._job = job

    def of(self, view: JobView) -> Html | None:
        """All but those for a run under way."""
        schedule = read_schedule(view.schedule)
        typed = schedule.describe() if isinstance(schedule, Every) else ""
        typed = f"{schedule.expression} {schedule.tz}" if isinstance(schedule, Cron) else typed
        options = (element("option", words, value=hours) for hours, words in HOURS.items())
        forms = [
            self._form("run", "Run now", "Run it now"),
            self._form("resume", "Resume", "Resume")
            if view.paused
            else self._form("pause", "Pause", "Pause", _field("How long", element("select", *options, name="hours"))),
            self._form(
                "reschedule",
                "Change schedule",
                "Change",
                _field(
                    "Such as every 5 min, or 0 6 * * 1-5 Europe/Paris. Empty: as the program says",
                    element("input", name="schedule", value=typed, autocomplete="off", spellcheck="false"),
                ),
            ),
            self._form("purge", "Remove history", "Remove all ended runs"),
        ]
        found = [form for form in forms if form is not None]
        return element("section", *found, class_="acts", aria_label="Acts", data_key="acts") if found else None

    def cancel(self, slot: datetime) -> Html | None:
        hidden = element("input", type="hidden", name="slot", value=to_ms(slot))
        return self._form("cancel", "Cancel", "Cancel this run", hidden)

    def _form(self, act: str, title: str, button: str, *fields: object) -> Html | None:
        """Folded up, so that nothing is done by one click."""
        if act not in self._tokens:
            return None
        known = {"act": act, "job": self._job, "token": self._tokens[act]}.items()
        hidden = (element("input", type="hidden", name=name, value=value) for name, value in known)
        reason = element("input", name="why", maxlength=_admin.WHY_LENGTH, autocomplete="off")
        parts = *hidden, *fields, _field("Reason, for the log", reason), element("button", button)
        form = element("form", *parts, method="post", action="act")
        return element("details", element("summary", title), form, class_=f"act {act}", name="act", data_key=act)


def _field(words: str, control: Html) -> Html:
    return element("label", element("span", words), control)


def message(done: str) -> Html | None:
    """What an act that was just done has come to."""
    return element("p", DONE[done], class_="done", role="status", data_key="done") if done in DONE else None
