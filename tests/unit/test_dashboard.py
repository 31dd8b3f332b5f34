"""The dashboard through WSGI: what its pages show, that all of it is text, and that looking changes nothing."""

from __future__ import annotations

import logging
import re
import sqlite3
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path
from typing import Any
from urllib.parse import quote

import flask
import pytest

from leaselib import ConfigurationError, MemoryStore, SQLiteStore
from leaselib._model.requests import GetJobStates, Request
from leaselib._util import clock
from leaselib._util.clock import from_ms, to_ms
from leaselib.dashboard import dashboard
from leaselib.dashboard._looks import PAGE
from tests.support.dashboard import Away, Filled, Got, Reader, ask
from tests.support.instance_info import appear

PAGE_OF_IT = Path(__file__).parents[2] / "leaselib" / "DASHBOARD.md"
HOSTILE = "</td><script>alert(1)</script><img src=x onerror='alert(2)'>\"'&amp;"
UNSEEN = "\x1b[2J\u202e\x00\x9b31m"


@pytest.fixture
def filled() -> Filled:
    return Filled()


# ---- what is shown ---------------------------------------------------------------------------------------------------


def test_all_jobs_are_listed_with_their_state_and_what_became_of_their_runs(filled: Filled) -> None:
    filled.run("sync")
    filled.run("sync", "failed", "no route to host")
    filled.run("report", None)
    got = ask(dashboard(filled.store))
    assert got.status == 200
    report, sync = got.all(r"<tr role=\"row\" data-key.*?</tr>")
    assert "running" in report
    assert re.search(r'class="left" width="(99|100)\.\d%"', report)
    assert "50 %" in sync
    assert "newest 2 runs: 1 failed, 1 success" in sync or "newest 2 runs: 1 success, 1 failed" in sync
    assert "api-1" in sync


def test_a_jobs_page_shows_each_attempt_and_how_the_run_went_over(filled: Filled) -> None:
    slot = filled.run("import", None, lease=0.001)
    while filled.store.unfinished(["import"])[0].lease_end > filled.store.now():
        pass
    assert filled.store.claim("import", slot, "next", "api-2", takeover_of=1, max_late=10**6).outcome == "won"
    got = ask(dashboard(filled.store), "/job?name=import")
    assert "attempt 1 on api-1: expired" in got.text
    assert "attempt 2 on api-2: running" in got.text
    assert len(got.all(r'<svg class="mark cut"')) == 2, "the mark itself, and what explains it"


def test_a_hand_over_and_a_skipped_slot_are_marked(filled: Filled) -> None:
    store, slot = filled.store, filled.run("import", None)
    store.release("import", slot, "secret-0")
    assert store.claim("import", slot, "next", "api-2", takeover_of=1, max_late=10**6).outcome == "won"
    store.claim("import", store.now(), "later", "api-2")
    got = ask(dashboard(store), "/job?name=import")
    assert "attempt 1 on api-1: handed-over" in got.text
    assert len(got.all(r'<svg class="mark gone"')) == 2, "the mark itself, and what explains it"
    assert "skipped another run was still at work" in got.text


def test_errors_progress_results_and_checkpoints_can_be_hidden(filled: Filled) -> None:
    filled.run("sync", "failed", "the customer's name", checkpoint='"step 7"')
    filled.run("sync", None, checkpoint='"step 8"')
    shown, hidden = (ask(dashboard(filled.store, details=details), "/job?name=sync").text for details in (True, False))
    assert "the customer's name" in shown
    assert "step 8" in shown
    assert "customer" not in hidden
    assert "step" not in hidden


def test_progress_is_told_in_full_figures_and_its_words_can_be_hidden(filled: Filled) -> None:
    filled.progress("sync", filled.run("sync", None), 1_234_567, 25_000_000, "invoices")
    assert ask(dashboard(filled.store), "/job?name=sync").all("1,234,567 of 25,000,000[^<]*: invoices")
    assert "invoices" not in ask(dashboard(filled.store, details=False), "/job?name=sync").body


def test_an_error_of_several_lines_is_known_by_its_first(filled: Filled) -> None:
    filled.run("sync", "failed", "UndefinedTable: orders\nLINE 1: TABLE orders\n              ^")
    assert ask(dashboard(filled.store), "/job?name=sync").all("<summary>(.*?)<") == ["UndefinedTable: orders"]


def test_times_name_their_zone_as_a_schedule_may_have_another(filled: Filled) -> None:
    filled.appear("sync", "cron '0 6 * * *' Asia/Tokyo")
    assert "21:00:00 UTC</small>" in ask(dashboard(filled.store)).body


def test_each_page_is_there_and_names_what_it_is(filled: Filled) -> None:
    filled.run()
    app = dashboard(filled.store)
    for page, title in (("", "Jobs"), ("instances", "Instances"), ("store", "Store"), ("log", "Log")):
        got = ask(app, f"/{page}")
        assert got.status == 200
        assert f"<h1>{title}</h1>" in got.body
        assert got.all(r'aria-current="page">(\w+)') == [title]
    assert ask(app, "/nothing").status == 404
    assert "do you mean 'sync'?" in ask(app, "/job?name=sycn").text


# ---- whatever is shown is text ---------------------------------------------------------------------------------------

TAGS = {
    "html", "head", "meta", "title", "link", "script", "body", "a", "header", "nav", "ul", "li", "p", "main", "footer",
    "button", "time", "small", "div", "h1", "h2", "span", "form", "label", "input", "table", "caption",
    "thead", "tbody", "tr", "th", "td", "bdi", "svg", "path", "rect", "dl", "dt", "dd", "strong", "section", "details",
    "summary", "pre", "ol", "select", "option",
}  # fmt: skip


def harmless(got: Got) -> None:
    """Its elements are the dashboard's own, closed in order, and nothing in them acts."""
    reader = Reader()
    reader.feed(got.body)
    reader.close()
    assert reader.open == []
    assert {tag for tag, _ in reader.tags} <= TAGS
    for tag, attributes in reader.tags:
        assert not [name for name in attributes if name.startswith("on") or name == "style"]
        assert tag != "script" or attributes["src"].startswith("live.js?")  # type: ignore[union-attr]
        assert not str(attributes.get("href")).lower().startswith(("javascript", "//", "http"))
    assert not re.search("[\x00-\x09\x0b-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069]", got.body)


@pytest.mark.parametrize("text", [HOSTILE, HOSTILE * 60, "x" * 4096, "\n" * 500, UNSEEN + HOSTILE], ids=range(5))
def test_names_errors_and_checkpoints_are_text_whatever_they_hold(text: str, filled: Filled) -> None:
    name = re.sub("[\x00-\x1f\x9b]", "", text)[:200] or "lines"
    filled.run(name, "failed", text, runner=name)
    filled.progress(name, filled.run(name, None, runner=name, checkpoint='{"<script>": "<b>"}'), 1, 2, text)
    filled.store.pause(name, why=text, by=name)
    app = dashboard(filled.store, authorize=lambda environ, act, job: name)
    own = f"/job?name={quote(name)}"
    for page in ("/", own, "/log", "/instances", f"/?q={quote(name)}", f"/job?name={quote(text)}", f"{own}&done=<b>"):
        harmless(ask(app, page))
    assert ask(app, f"/job?name={quote(name)}").status == 200


def test_every_answer_has_a_strict_policy(filled: Filled) -> None:
    app = dashboard(filled.store)
    for page in ("/", "/nothing", "/style.css", "/job?name=x"):
        headers = ask(app, page).headers
        assert "default-src 'none'" in headers["Content-Security-Policy"]
        assert "unsafe" not in headers["Content-Security-Policy"]
        assert headers["X-Content-Type-Options"] == "nosniff"


def test_what_is_raised_is_logged_and_not_shown(filled: Filled, caplog: pytest.LogCaptureFixture) -> None:
    filled.run()

    def authorize(*_: object) -> str:
        raise RuntimeError("password of the database: hunter2")

    got = ask(dashboard(filled.store, authorize=authorize), "/job?name=sync")
    assert got.status == 500
    assert "hunter2" not in got.body
    assert "Traceback" not in got.body
    assert "hunter2" in caplog.text


# ---- looking changes nothing, and goes on when the store comes back --------------------------------------------------


def test_looking_creates_no_file_and_changes_none(tmp_path: Path) -> None:
    path = tmp_path / "jobs.db"
    app = dashboard(f"sqlite:///{path}")
    assert "No instance has used this store yet" in ask(app).text
    assert list(tmp_path.iterdir()) == []
    store = SQLiteStore(path)
    store.claim("sync", from_ms(int(store.now().timestamp()) * 1000), "token", "api-1")

    def held() -> list[str]:
        raw = sqlite3.connect(path)
        lines = list(raw.iterdump())
        raw.close()
        return lines

    before = held()
    for given in (f"sqlite:///{path}", store):
        for page in ("/", "/job?name=sync", "/instances", "/store", "/log"):
            assert ask(dashboard(given), page).status == 200
    assert held() == before
    assert not store.only_looks, "its other users go on as before"
    store.close()


def test_it_says_that_the_store_is_away_and_recovers_by_itself(caplog: pytest.LogCaptureFixture) -> None:
    store = Away()
    app = dashboard(store)
    assert ask(app).status == 200
    store.away = True
    with caplog.at_level(logging.WARNING):
        got = ask(app)
    assert got.status == 503
    assert "The store doesn't answer" in got.text
    assert "10.0.0.7" not in got.body
    assert ask(app).status == 503
    assert caplog.text.count("10.0.0.7") == 1
    store.away = False
    assert ask(app).status == 200


def test_one_slow_answer_does_not_hide_new_jobs(filled: Filled, monkeypatch: pytest.MonkeyPatch) -> None:
    passed_ms, app = [0], dashboard(filled.store)
    monkeypatch.setattr(type(clock.SYSTEM), "boot_ms", lambda self: sum(passed_ms))
    with monkeypatch.context() as slow:
        slow.setattr(MemoryStore, "jobs", lambda *_, **__: passed_ms.append(4000) or [])
        assert ask(app).status == 200
    filled.run("report")
    assert "report" in ask(app).text


class Counting(MemoryStore):
    """Notes which jobs are asked about."""

    def __init__(self) -> None:
        super().__init__()
        self.asked: list[str] = []

    def execute(self, calls: Sequence[Request], timeout: float) -> list[Any]:
        self.asked += [job for call in calls if isinstance(call, GetJobStates) for job in call.jobs]
        return super().execute(calls, timeout)


def test_of_many_jobs_only_those_are_asked_for_that_are_shown(filled: Filled) -> None:
    filled.store = store = Counting()
    for number in range(3 * PAGE + 1):
        filled.run(f"job {number:04}")
    app = dashboard(store)
    first = ask(app)
    assert f"Page 1 of {4}" in first.text
    assert len(store.asked) == PAGE
    assert "job 0090" in ask(app, "/?page=4").text
    store.asked.clear()
    assert "1 of 91" in ask(app, "/?q=JOB+0042").text
    assert store.asked == ["job 0042"]
    assert "Page 1 of 4" in ask(app, "/?page=-7").text
    assert "Page 4 of 4" in ask(app, "/?page=99999").text


# ---- where it is mounted ---------------------------------------------------------------------------------------------


def test_links_hold_under_any_prefix_also_one_that_it_isnt_told_of(filled: Filled) -> None:
    filled.run()
    app = dashboard(filled.store)
    places = ("", "/instances"), ("", "/ops/jobs/instances"), ("/ops/jobs", "/instances")
    assert len({ask(app, path, SCRIPT_NAME=prefix).body.partition("<footer>")[0] for prefix, path in places}) == 1
    links = ask(app).all(r'(?:href|src|action)="([^"]*)"')
    assert links
    assert not [link for link in links if link.startswith("/") or "://" in link]
    got = ask(app, "", SCRIPT_NAME="/ops/jobs")
    assert (got.status, got.headers["Location"]) == (308, "jobs/")


def test_a_dashboard_alone_answers_only_to_its_own_names(filled: Filled) -> None:
    app = dashboard(filled.store, hosts=["localhost", "127.0.0.1", "[::1]"])
    for host in ("localhost:8080", "127.0.0.1", "[::1]:80", "[::1]"):
        assert ask(app, HTTP_HOST=host).status == 200
    assert ask(app, HTTP_HOST="rebound.example:8080").status == 403


def test_what_is_no_store_is_refused_at_once() -> None:
    for wrong in ("memory://", "nowhere", 7):
        with pytest.raises(ConfigurationError):
            dashboard(wrong)  # type: ignore[arg-type]


@pytest.mark.parametrize(("option", "wrong"), [("secret", b"hunter2"), ("hosts", "localhost"), ("authorize", True)])
def test_an_option_that_would_break_pages_is_refused_at_once(option: str, wrong: Any, filled: Filled) -> None:
    with pytest.raises(ConfigurationError, match=option) as refused:
        dashboard(filled.store, **{option: wrong})
    assert "hunter2" not in str(refused.value)


def test_assets_may_be_kept_for_as_long_as_they_are_the_same(filled: Filled) -> None:
    app = dashboard(filled.store)
    (style,) = ask(app).all(r'href="(style\.css\?\w+)"')
    assert "immutable" in ask(app, f"/{style}").headers["Cache-Control"]
    assert ask(app, "/style.css?old").headers["Cache-Control"] == "no-cache"
    assert ask(app, "/", REQUEST_METHOD="HEAD").body == ""
    assert ask(app, "/", REQUEST_METHOD="DELETE").status == 405


@pytest.mark.parametrize("read", ["args", "form", "data"])
def test_a_view_of_flask_may_answer_with_it_and_knows_its_users(
    read: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As the page shows it, whatever of the request the application has read before."""
    monkeypatch.chdir(tmp_path)
    with closing(SQLiteStore("jobs.db")) as store:
        store.claim("sync", from_ms(int(store.now().timestamp()) * 1000), "token", "api-1")
        (code,) = re.findall(r"```python\n(from flask.*?)```", PAGE_OF_IT.read_text("utf-8"), re.DOTALL)
        names: dict[str, Any] = {"__name__": "__main__"}
        exec(code, names)
        names["app"].secret_key = "any"
        names["app"].url_value_preprocessor(lambda *_: getattr(flask.request, read))
        client = names["app"].test_client()
        assert client.get("/jobs/").status_code == 403
        with client.session_transaction() as session:
            session["user"] = "ann"
        assert "sync" in client.get("/jobs/").text
        (form,) = re.findall(r'class="act pause".*?</form>', client.get("/jobs/job?name=sync").text)
        sent = dict(re.findall(r'type="hidden" name="(.*?)" value="(.*?)"', form))
        assert client.post("/jobs/act", data=sent).status_code == 303
        assert [(act.verb, act.by) for act in store.acts()] == [("pause", "ann")]


def test_a_job_that_nobody_has_run_in_time_is_overdue(filled: Filled) -> None:
    """As one whose instances are all busy, or frozen."""
    filled.appear("sync", "every 2 min")
    app = dashboard(filled.store)
    assert re.findall(r"overdue (?:5[7-9]|60) min", ask(app).text) != [], "since the first slot that was missed"
    assert "neither ran nor was skipped" in ask(app, "/job?name=sync").text
    filled.run("sync")
    assert "overdue" not in ask(app).text


def test_a_job_that_is_due_once_more_has_a_page(filled: Filled) -> None:
    filled.appear("sync", "every 2900000 d")
    assert "Next in " in ask(dashboard(filled.store), "/job?name=sync").text


def test_of_two_versions_of_a_job_the_older_is_marked_and_other_programs_are_not(filled: Filled) -> None:
    now_ms = to_ms(filled.store.now())
    appear(filled.store, "old", {"sync": "every 1 h", "mail": "every 5 min"}, now_ms - 3_600_000)
    appear(filled.store, "other", {"report": "every 1 d"}, now_ms - 3_600_000)
    appear(filled.store, "new", {"sync": "every 2 h"}, now_ms)
    rows = re.findall(r"<tr.*?</tr>", ask(dashboard(filled.store), "/instances").body, re.DOTALL)
    (marked,) = [row for row in rows if "newest" in row]
    assert ">old<" in marked
