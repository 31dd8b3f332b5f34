"""The dashboard and `leaselib handlers` show the same figures of a handler's activity."""

import json
from contextlib import closing
from datetime import timedelta
from unittest import mock

import pytest

from leaselib import At, Scheduler, SQLiteStore
from leaselib._leases.formats.entries import EntryKind
from leaselib._leases.formats.tallies import BUCKET_MS, Tally, encode_tallies
from leaselib._leases.requests import ListEntries, PutEntry
from leaselib._monitoring.reports import survey
from leaselib._util.clock import to_ms
from leaselib.cli import main
from leaselib.dashboard import dashboard
from leaselib.dashboard._addresses import HANDLER_ROUTES
from tests.support.operators.browser import DESKTOP, PHONE, launch_browser, serve_dashboard
from tests.support.operators.dashboard import all_fields, allow_all, fetch, forms_for
from tests.support.waiting import until

BINS_BELOW_260_MS = [0] * 32


def add_activity(store, handler="send"):
    """Store 3 successes and a failure of ten minutes ago, 996 successes of five hours ago, and two due jobs."""
    bucket = to_ms(store.now()) // BUCKET_MS
    tally = Tally({bucket - 2: [*BINS_BELOW_260_MS, 3], bucket - 60: [*BINS_BELOW_260_MS, 996]}, {bucket - 2: 1})
    store.send_request(PutEntry(EntryKind.TALLIES, "entry", encode_tallies({handler: tally})))
    store.add_current_instance(handlers=(handler,))
    for name in ("first", "second"):
        store.put_job(name, handler, At(store.now() - timedelta(minutes=20)))


def test_rows_have_a_chart_with_a_text_alternative_and_a_success_rate(store):
    add_activity(store)
    app = dashboard(store, authorize=allow_all)
    label = 'aria-label="last day: 999 succeeded, 1 failed (99.9% success), typically 260 ms"'
    home, handlers = fetch(app), fetch(app, "/handlers")
    assert label in home.body
    assert "99.9% last day" in home.text
    assert label in handlers.body
    assert "75.0% 3 succeeded, 1 failed typically 260 ms 99.9% 999 succeeded, 1 failed" in handlers.text


@pytest.mark.parametrize("route", HANDLER_ROUTES.values())
def test_each_tab_has_the_charts_for_one_round_trip(store, route):
    add_activity(store)
    with mock.patch.object(store, "execute", wraps=store.execute) as execute:
        page = fetch(dashboard(store, authorize=allow_all), f"/{route}?handler=send")
    assert "Last hour 3 succeeded, 1 failed (75.0% success), typically 260 ms" in page.text
    for step in ("5 min", "30 min"):
        assert f"Backlog every {step}: 2 now, up to 2" in page.text
    assert len(page.findall(r'<svg class="chart"[^>]* role="img" aria-label="\w')) == 4
    requests = [request for call in execute.call_args_list for request in call.args[0]]
    assert sum(isinstance(one, ListEntries) and one.kind == EntryKind.TALLIES for one in requests) == 1


def test_text_alternative_says_when_the_backlog_was_largest(store):
    add_activity(store)
    bucket = to_ms(store.now()) // BUCKET_MS
    tally = Tally(backlog_changes={bucket - 8: 50, bucket - 7: -50})
    store.send_request(PutEntry(EntryKind.TALLIES, "other", encode_tallies({"send": tally})))
    page = fetch(dashboard(store, authorize=allow_all), "/finished?handler=send")
    assert page.findall(r'aria-label="Backlog every 5 min: 2 now, up to 50. It was largest (3[5-9]|40) min ago."')


def test_backlog_is_a_lower_bound_while_all_jobs_are_paused(store):
    add_activity(store)
    store.pause()
    assert "Backlog every 5 min: 0+ now" in fetch(dashboard(store, authorize=allow_all), "/finished?handler=send").text


def test_only_a_handler_that_has_failed_offers_to_start_hidden_tries(store):
    add_activity(store)
    for handler in ("send", "remind"):
        store.put_jobs((f"{handler}-{n}", handler, At(store.now() + timedelta(hours=1))) for n in range(11))
    with mock.patch.object(survey, "SAMPLE_LIMIT", 5):
        forms = forms_for(fetch(dashboard(store, authorize=allow_all)), "start_tries")
    assert [all_fields(form)["handler"] for form in forms] == ["send"]


def test_numbers_stay_on_one_line_with_their_units(store):
    add_activity(store)
    app = dashboard(store, authorize=allow_all)
    pattern = '<span class="unbroken">(.*?)</span>'
    assert {"20 min", "999 succeeded,", "1 failed", "260 ms"} <= set(fetch(app, "/handlers").findall(pattern))
    assert {"20 min ago", "(99.9% success),"} <= set(fetch(app, "/upcoming?handler=send").findall(pattern))


def test_handler_without_runs_or_backlog_has_no_charts(store):
    add_activity(store)
    assert "Backlog" not in fetch(dashboard(store, authorize=allow_all), "/finished?handler=other").text


def test_command_has_the_exact_figures_of_an_instance_that_has_stopped(tmp_path, capsys):
    url = f"sqlite:///{tmp_path}/jobs.db"
    scheduler = Scheduler(url, jitter=0)
    scheduler.handler("divide")(lambda by: 1 / by)
    ended = []
    for name in ("success", "failed"):
        scheduler.on(name)(ended.append)
    for by in range(4):
        scheduler.enqueue("divide", kwargs={"by": by})
    with scheduler:
        until(lambda: len(ended) == 4, "the runs to end")
    main(["handlers", url, "--json"])
    (handler,) = json.loads(capsys.readouterr().out)["handlers"]
    for period in (handler["last_hour"], handler["last_day"]):
        assert (period["succeeded"], period["failed"], period["success_rate"]) == (3, 1, 0.75)
    main(["handlers", url])
    description = "last day: 3 succeeded, 1 failed (75.0% success), typically "
    assert description in capsys.readouterr().out
    with closing(SQLiteStore(tmp_path / "jobs.db")) as store:
        assert description in fetch(dashboard(store, authorize=allow_all), "/handlers").body


@pytest.mark.system
@pytest.mark.slow
def test_charts_fit_every_screen_without_javascript(store):
    add_activity(store)
    with launch_browser() as browser, serve_dashboard(store, allow_all) as url:
        page = browser.new_page(java_script_enabled=False)
        for size in (PHONE, {"width": 768, "height": 1024}, DESKTOP):
            page.set_viewport_size(size)
            for path in ("", "handlers", "finished?handler=send"):
                page.goto(url + path)
                assert page.locator("svg .bar-failed").first.bounding_box()["height"] >= 1
                assert page.evaluate("document.documentElement.scrollWidth") <= size["width"], path
