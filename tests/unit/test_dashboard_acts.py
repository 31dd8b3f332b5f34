"""What people may do from the dashboard, who may, and that nobody does it without meaning to."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pytest

from leaselib import ConfigurationError, Cron, Every, Scheduler, SQLiteStore
from leaselib._model.requests import PutEntry
from leaselib._runtime.engine import NEWS_MS
from leaselib._util import clock
from leaselib.dashboard import dashboard
from leaselib.dashboard._acts import ACTS, TAKEN_UP_S, typed_schedule
from tests.support.dashboard import Away, Filled, Got, ask
from tests.support.waiting import until


def anybody(environ: dict[str, Any], act: str, job: str) -> str | None:
    """An application that knows its users by a header."""
    return environ.get("HTTP_X_USER", "ann")


@pytest.fixture
def filled() -> Filled:
    filled = Filled()
    filled.run("sync")
    return filled


def form_of(app: Any, act: str, job: str = "sync", **environ: str) -> dict[str, str]:
    """The hidden fields of that act's form, as the page has them."""
    page = ask(app, f"/job?name={quote(job)}", **environ).body
    (form,) = re.findall(rf'<details class="act {act}".*?</form>', page)
    return dict(re.findall(r'<input type="hidden" name="(\w+)" value="([^"]*)">', form))


def send(app: Any, form: dict[str, str], **environ: str) -> Got:
    """As a browser does it from that page."""
    return ask(app, "/act", form, **{"HTTP_SEC_FETCH_SITE": "same-origin", **environ})


def test_a_job_is_paused_resumed_and_rescheduled_under_the_users_name(filled: Filled) -> None:
    app, store = dashboard(filled.store, authorize=anybody), filled.store
    got = send(app, {**form_of(app, "pause"), "hours": "8", "why": "the supplier is down"})
    assert (got.status, got.headers["Location"]) == (303, "job?name=sync&done=pause")
    (status,) = store.status(["sync"])
    assert status.paused is not None
    assert (status.paused.by, status.paused.why) == ("ann", "the supplier is down")
    assert status.paused.until is not None
    page = ask(app, "/job?name=sync&done=pause").text
    assert "Paused." in page
    assert "by ann" in page
    assert send(app, form_of(app, "resume")).status == 303
    assert send(app, {**form_of(app, "reschedule"), "schedule": "0 6 * * mon-fri Europe/Paris"}).status == 303
    (status,) = store.status(["sync"])
    assert status.paused is None
    assert status.rescheduled is not None
    assert "at 06:00, from Monday to Friday, Europe/Paris time" in ask(app, "/job?name=sync").text
    assert [act.verb for act in store.acts()] == ["reschedule", "resume", "pause"]
    assert "ann paused sync" in ask(app, "/log").text


def test_a_history_is_removed_and_that_is_told(filled: Filled) -> None:
    app = dashboard(filled.store, authorize=anybody)
    assert send(app, form_of(app, "purge")).status == 303
    assert filled.store.runs("sync") == []
    assert "removed the history of sync" in ask(app, "/log").text


@pytest.fixture
def at_work(tmp_path: Path) -> Iterator[Scheduler]:
    scheduler = Scheduler(SQLiteStore(tmp_path / "jobs.db"), runner="api-1")
    scheduler.every(days=9000, name="import")(lambda ctx: ctx.sleep(60))
    with scheduler:
        yield scheduler
    scheduler._store.close()


def test_a_job_runs_now_and_is_cancelled(at_work: Scheduler) -> None:
    store = at_work._store
    app = dashboard(store, authorize=anybody)
    until(lambda: "Run now" in ask(app, "/job?name=import").text, "an instance that tells of its jobs", 45)
    assert "api-1" in ask(app, "/instances").text
    assert send(app, form_of(app, "run", "import")).status == 303
    (run,) = store.unfinished(["import"])
    assert run.reason == "manual"
    assert "one of this job is at work" in send(app, form_of(app, "run", "import")).text
    assert send(app, {**form_of(app, "cancel", "import"), "why": "wrong file"}).status == 303
    ended = until(lambda: [run for run in store.runs("import") if run.status != "running"], "its end")
    assert ended[0].error == "cancelled by ann: wrong file"
    assert send(app, {**form_of(app, "run", "import"), "act": "cancel", "slot": "5"}).status == 409


def test_a_request_for_a_run_outlasts_a_look_that_an_instance_misses() -> None:
    assert TAKEN_UP_S * 1000 >= 3 * NEWS_MS


def test_what_cannot_be_done_is_said_in_words(filled: Filled) -> None:
    app = dashboard(filled.store, authorize=anybody)
    got = send(app, {**form_of(app, "reschedule"), "schedule": "<b>often</b>"})
    assert got.status == 409
    assert "<b>often" in got.text
    got = send(app, form_of(app, "run"))
    assert got.status == 409
    assert "No instance has begun it" in got.text


def test_an_act_is_not_promised_for_when_the_store_is_back(filled: Filled) -> None:
    filled.store = store = Away()
    filled.run("sync")
    app = dashboard(store, authorize=anybody)
    form = form_of(app, "pause")
    store.away = True
    got = send(app, form)
    assert got.status == 503
    assert "isn't tried again" in got.text


# ---- who may, and that he means it -----------------------------------------------------------------------------------


def test_without_authorize_there_are_no_forms_and_nothing_is_done(filled: Filled) -> None:
    form = form_of(dashboard(filled.store, authorize=anybody), "pause")
    app = dashboard(filled.store)
    assert '<details class="act' not in ask(app, "/job?name=sync").body
    assert send(app, form).status == 403
    assert filled.store.acts() == []


def test_each_act_on_each_job_is_asked_for_by_itself(filled: Filled) -> None:
    asked = []

    def only_pause(environ: dict[str, Any], act: str, job: str) -> str | None:
        asked.append((act, job))
        return "bob" if act == "pause" else None

    app = dashboard(filled.store, authorize=only_pause)
    form = form_of(app, "pause")
    assert set(asked) == {(act, "sync") for act in ACTS}
    assert "Remove history" not in ask(app, "/job?name=sync").text
    for act in set(ACTS) - {"pause"}:
        assert send(app, {**form, "act": act}).status == 403
    assert filled.store.acts() == []
    assert len(filled.store.runs("sync")) == 1


def test_a_right_that_is_no_name_is_a_mistake_that_grants_nothing(filled: Filled) -> None:
    form = form_of(dashboard(filled.store, authorize=anybody), "pause")
    app = dashboard(filled.store, authorize=lambda environ, act, job: True)  # type: ignore[arg-type, return-value]
    assert send(app, form).status == 500
    assert filled.store.acts() == []


FORGED = {
    "from another site": {"HTTP_SEC_FETCH_SITE": "cross-site"},
    "from a neighbour": {"HTTP_SEC_FETCH_SITE": "same-site"},
    "over plain HTTP": {"HTTP_SEC_FETCH_SITE": None, "HTTP_ORIGIN": "http://evil.example"},
    "from a sandbox": {"HTTP_SEC_FETCH_SITE": None, "HTTP_ORIGIN": "null"},
}


@pytest.mark.parametrize("forged", FORGED)
def test_a_request_from_a_page_elsewhere_does_nothing(forged: str, filled: Filled) -> None:
    app = dashboard(filled.store, authorize=anybody)
    headers = {name: value for name, value in FORGED[forged].items() if value is not None}
    assert ask(app, "/act", form_of(app, "pause"), **headers).status == 403
    assert filled.store.acts() == []


def test_a_token_is_good_for_one_user_and_one_day(filled: Filled, monkeypatch: pytest.MonkeyPatch) -> None:
    app = dashboard(filled.store, authorize=anybody)
    form = form_of(app, "pause")
    assert send(app, form, HTTP_X_USER="bob").status == 403, "whoever may look can't use his own for somebody else"
    for token in ("", "-", "x-y", "9" * 30, form["token"][:-1], "²-" + form["token"], form["token"] + "²"):
        assert send(app, {**form, "token": token}).status == 403
    now_ms = clock.SYSTEM.wall_ms()
    monkeypatch.setattr(type(clock.SYSTEM), "wall_ms", lambda self: now_ms + 25 * 3_600_000)
    got = send(app, form)
    assert (got.status, "too old" in got.text) == (403, True)
    assert filled.store.acts() == []


def test_another_process_and_a_proxy_with_a_prefix_take_the_form(filled: Filled) -> None:
    first, second = (dashboard(filled.store, authorize=anybody) for _ in range(2))
    proxied = {
        "HTTP_HOST": "10.0.0.2:8000",
        "HTTP_X_FORWARDED_HOST": "ops.example",
        "HTTP_ORIGIN": "https://ops.example",
    }
    got = ask(second, "/act", form_of(first, "pause"), **proxied)
    assert (got.status, got.headers["Location"]) == (303, "job?name=sync&done=pause")
    own = [dashboard(filled.store, authorize=anybody, secret=secret) for secret in ("one", "two")]
    assert send(own[1], form_of(own[0], "resume")).status == 403


def test_the_log_tells_of_a_proxy_that_drops_the_port(filled: Filled, caplog: pytest.LogCaptureFixture) -> None:
    app = dashboard(filled.store, authorize=anybody)
    for host, status in (("ops.example", 403), ("ops.example:81", 303)):
        got = ask(app, "/act", form_of(app, "pause"), HTTP_HOST=host, HTTP_ORIGIN="http://ops.example:81")
        assert got.status == status
    assert "'http://ops.example:81' was refused at the host 'ops.example'" in caplog.text


def test_two_processes_that_are_first_at_once_take_one_anothers_forms(filled: Filled) -> None:
    app = dashboard(filled.store, authorize=anybody)
    form = form_of(app, "pause")
    filled.store.execute([PutEntry("dashboard", "0", "the key of another")], 1)
    assert send(app, form).status == 303


def test_a_form_that_is_none_is_refused(filled: Filled) -> None:
    app = dashboard(filled.store, authorize=anybody)
    form = form_of(app, "pause")
    assert send(app, {**form, "act": "drop"}).status == 400
    assert send(app, {**form, "why": "x" * 20_000}).status == 400
    assert send(app, form, CONTENT_TYPE="text/plain").status in (303, 400)
    assert ask(app, "/act").status == 404


@pytest.mark.parametrize(
    ("text", "schedule"),
    [
        ("", None),
        ("every 5 min", Every(minutes=5)),
        ("every 90 minutes", Every(minutes=90)),
        ("every 500 ms", Every(0.5)),
        ("1h30min", Every(minutes=90)),
        ("*/5 * * * *", Cron("*/5 * * * *")),
        ("0 0 6 * * MON-FRI", Cron("0 0 6 * * MON-FRI")),
        ("0 6 * * * Europe/Paris", Cron("0 6 * * *", "Europe/Paris")),
        ("@daily Europe/Paris", Cron("@daily", "Europe/Paris")),
        ("cron '0 6 * * *' UTC", Cron("0 6 * * *")),
    ],
)
def test_a_schedule_is_typed_as_people_write_it(text: str, schedule: Any) -> None:
    assert typed_schedule(text) == schedule


def test_a_schedule_that_is_none_is_refused() -> None:
    for text in ("often", "0 6 * *", "0 6 * * * Mars/Base", "every now and then"):
        with pytest.raises(ConfigurationError):
            typed_schedule(text)
