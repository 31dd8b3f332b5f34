"""How instances share alerts: each is sent once, and later if it was throttled or its function raised."""

import logging
import re
import shlex
import threading
from datetime import UTC, datetime, timedelta

import pytest

from leaselib import At, Every, MemoryStore, Scheduler, StoreError
from leaselib._engine.runtime.notifications.alerts import outbox
from leaselib._engine.runtime.notifications.alerts import policy as alerts
from leaselib._leases.formats.entries import EntryKind
from leaselib._leases.requests import ListEntries, PutEntry
from leaselib._util.clock import to_ms
from leaselib.cli import run_command
from leaselib.dashboard import dashboard
from leaselib.testing import Simulation
from tests.support.operators.dashboard import allow_all, fetch
from tests.support.schedulers.runtime import WAIT_S, started
from tests.support.waiting import until
from tests.unit.runtime.notifications.alerts.alerts import look_for_unsent_alerts

pytestmark = pytest.mark.slow

START = datetime(2026, 3, 1, 2, 59, tzinfo=UTC)


class Site:
    """An application with an API and a mail server, each of which can be down."""

    def __init__(self):
        self.scheduler = Scheduler("memory://")
        self.scheduler.on_problem(self.mail)
        self.scheduler.handler("invoice")(self.call_api)
        self.api_error = ConnectionError
        self.mail_is_down = False
        self.tries, self.subjects, self.texts = 0, [], []

    def call_api(self, ctx):
        if self.api_error:
            raise self.api_error(f"no answer for {ctx.job}")

    def mail(self, subject, text):
        self.tries += 1
        if self.mail_is_down:
            raise ConnectionRefusedError
        self.subjects.append(subject)
        self.texts.append(text)

    def simulate(self, instances=3):
        self.simulation = Simulation(self.scheduler, at=START, instances=instances, raise_errors=False)
        return self.simulation

    def invoice(self, customer):
        self.scheduler.put_job(f"invoice:{customer}", "invoice", At(self.simulation.now + timedelta(seconds=1)))
        self.simulation.advance(seconds=5)

    def repair(self, customer):
        error, self.api_error = self.api_error, None
        self.scheduler.store.rerun(f"invoice:{customer}")
        self.simulation.advance(seconds=5)
        self.api_error = error

    def be_down(self, minutes):
        self.simulation.advance(seconds=30)
        self.scheduler.stop()
        self.simulation.advance(minutes=minutes)
        self.simulation.start()
        self.simulation.advance(seconds=30)

    def recycle(self, how="stop"):
        """Replace the oldest instance."""
        self.scheduler.stop() if how == "stop" else self.simulation.kill(self.scheduler.runner)
        self.simulation.start()


@pytest.fixture
def site(caplog):
    caplog.set_level(logging.CRITICAL, "leaselib")
    return Site()


@pytest.mark.parametrize("how", ["stop", "kill"])
def test_api_outage_sends_one_alert_for_each_job_or_handler_and_class_of_exception(site, how):
    for name in ("orders", "rates"):
        site.scheduler.add(site.call_api, Every(minutes=5), name=name)
    with site.simulate() as simulation:
        for number, site.api_error in enumerate([ConnectionError, TimeoutError, ValueError] * 2):
            site.invoice(number)
            simulation.advance(minutes=5)
            site.recycle(how)
    assert len({event.runner for event in simulation.events if event.name == "failed"}) > 3
    names, errors = ("invoice", "orders", "rates"), ("ConnectionError", "TimeoutError", "ValueError")
    assert sorted(site.subjects) == [f"{name} failed ({error})" for name in names for error in errors]


@pytest.mark.parametrize("how", [None, "stop", "kill"])
@pytest.mark.parametrize("repaired", [(), ("ben",), ("cleo",), ("ben", "cleo")])
def test_throttled_alert_is_sent_later_for_the_work_that_is_still_missing(site, how, repaired):
    with site.simulate(instances=1) as simulation:
        for customer in ("anna", "ben", "cleo"):
            site.invoice(customer)
        for customer in ("anna", *repaired):
            site.repair(customer)
        if how:
            site.recycle(how)
        simulation.advance(minutes=58)
        assert len(site.subjects) == 1
        simulation.advance(hours=5)
        assert simulation.store.list_entries(EntryKind.UNSENT_ALERTS) == []
    missing = ", ".join(f"'invoice:{name}'" for name in ("ben", "cleo") if name not in repaired)
    assert [f"The problem remains for {missing}." in text for text in site.texts[1:]] == [True] * bool(missing)


@pytest.mark.parametrize("how", [None, "stop", "kill"])
@pytest.mark.parametrize("is_repaired", [False, True])
def test_alert_outlasts_a_mail_outage_unless_its_problem_ends(site, how, is_repaired):
    site.mail_is_down = True
    with site.simulate() as simulation:
        site.invoice("anna")
        for _ in range(3 if how else 0):
            site.recycle(how)
        if is_repaired:
            site.repair("anna")
        simulation.advance(minutes=2)
        site.mail_is_down = False
        simulation.advance(minutes=2)
        soon = site.subjects.copy()
        simulation.advance(hours=3)
    assert soon == site.subjects == ([] if is_repaired else ["invoice failed (ConnectionError)"])


@pytest.mark.parametrize("how", ["stop", "kill"])
@pytest.mark.parametrize("is_throttled", [False, True])
def test_unsent_alert_outlasts_a_rolling_deploy(site, how, is_throttled):
    @site.scheduler.every(days=1, max_attempts=1)
    def report(ctx):
        if ctx.reason == "manual":
            raise ConnectionError

    with site.simulate(instances=1) as simulation:
        old = site.scheduler.runner
        if is_throttled:
            site.scheduler.run_now("report")
        simulation.start()  # The new instance finds nothing to send.
        simulation.advance(seconds=5)
        site.mail_is_down = not is_throttled
        site.scheduler.run_now("report")
        simulation.advance(seconds=5)
        assert {event.runner for event in simulation.events if event.name == "failed"} == {old}
        site.scheduler.stop() if how == "stop" else simulation.kill(old)
        site.mail_is_down = False
        simulation.advance(hours=2)
    assert site.subjects == ["report failed (ConnectionError)"] * (1 + is_throttled)


@pytest.mark.parametrize("still_hangs", [False, True])
def test_delayed_alert_about_a_hang_is_sent_only_while_the_call_hangs(site, still_hangs):
    @site.scheduler.every(days=1, max_runtime=10, max_attempts=1)
    def newsletter():
        simulation.advance(minutes=2)
        site.mail_is_down = not still_hangs
        simulation.advance(minutes=10)
        raise TimeoutError

    site.mail_is_down = True
    with site.simulate(instances=2) as simulation:
        simulation.advance(hours=21, minutes=15)
        site.mail_is_down = False
        simulation.advance(hours=2)
    assert site.subjects
    assert site.subjects.count("newsletter hangs") == still_hangs


@pytest.mark.parametrize("action", ["dismiss", "delete_job"])
def test_throttled_alert_is_dropped_with_its_work(site, action):
    with site.simulate() as simulation:
        site.invoice("anna")
        site.invoice("ben")
        (run,) = simulation.store.runs("invoice:ben")
        simulation.store.dismiss(run.job, run.slot) if action == "dismiss" else simulation.store.delete_job(run.job)
        simulation.advance(hours=2)
    assert len(site.subjects) == 1


def test_broken_alert_function_is_tried_less_and_less_often(site):
    site.mail_is_down = True
    with site.simulate(instances=1) as simulation:
        for customer in range(5):
            site.invoice(customer)
        assert site.tries == 1
        simulation.advance(hours=5)
    assert site.tries == 10  # After 1, 2, 4, 8, 16 and 32 minutes, and then hourly.


def test_downtime_sends_one_alert_for_all_lost_slots(site):
    site.api_error = None
    for number in range(12):
        site.scheduler.add(site.call_api, Every(hours=1), name=f"report-{number}")
    with site.simulate(instances=1) as simulation:
        simulation.advance(minutes=30)
        site.scheduler.stop()
        simulation.advance(hours=3)
        for _ in range(3):
            simulation.start()
        simulation.advance(minutes=65)
    assert site.subjects == ["Several jobs have lost slots"]
    assert all(f" {command}`" in site.texts[0] for command in ("--lost", "--missing"))


def test_lost_slot_is_not_throttled_by_the_alert_about_another_job(site):
    site.scheduler = Scheduler("memory://", max_workers=1)
    site.scheduler.on_problem(site.mail)
    site.scheduler.cron("0 6 * * *", name="backup")(lambda ctx: ctx.sleep(1800))
    for name, limit in (("rates", 60), ("invoices", 240)):
        site.scheduler.cron("1 6 * * *", name=name, max_late=limit, catch_up=limit)(site.call_api)
    with site.simulate(instances=1) as simulation:
        simulation.advance(hours=3, minutes=10)
    assert site.subjects == ["rates has lost slots", "invoices has lost slots"]


@pytest.mark.parametrize("is_dismissed", [False, True])
def test_job_that_loses_slots_again_for_the_same_reason_is_reported_after_an_hour(site, is_dismissed):
    site.scheduler.add(lambda ctx: None, Every(minutes=1), name="rates")
    with site.simulate(instances=1) as simulation:
        for _ in range(3):
            site.be_down(minutes=5)
        if is_dismissed:
            simulation.store.dismiss("rates")
        simulation.advance(minutes=45)
        assert site.subjects == ["rates has lost slots"]
        simulation.advance(minutes=5)
    assert len(site.subjects) == (1 if is_dismissed else 2)


def test_deploy_that_adds_a_job_keeps_the_hourly_limit_for_lost_slots(site):
    site.scheduler.add(lambda ctx: None, Every(minutes=1), name="rates")
    with site.simulate(instances=1) as simulation:
        for number in range(3):
            site.be_down(minutes=5)
            site.scheduler.add(lambda ctx: None, Every(days=1), name=f"new-{number}")
        simulation.advance(minutes=45)
        assert len(site.subjects) == 1
        simulation.advance(hours=3)
    assert site.subjects == ["rates has lost slots"] * 2


@pytest.mark.parametrize("last_loser", ["rates", "report"])
def test_lost_slots_from_before_and_after_a_deploy_share_one_delayed_alert(site, last_loser):
    for name in ("rates", "report"):
        minutes = "0,10,20" if name == last_loser else "0,10"
        site.scheduler.cron(f"{minutes} * * * *", name=name, catch_up=0)(lambda ctx: None)
    with site.simulate(instances=1) as simulation:
        for _ in range(2):
            site.be_down(minutes=9)
        site.scheduler.add(lambda ctx: None, Every(days=1), name="new")
        site.be_down(minutes=9)
        simulation.advance(hours=3)
    assert len(site.texts) == 2
    assert "'rates'" in site.texts[1]
    assert "'report'" in site.texts[1]


@pytest.mark.parametrize(("is_dismissed", "remaining"), [(False, "'rates', 'report'"), (True, "'report'")])
def test_new_loss_names_a_throttled_one_only_if_it_remains(site, is_dismissed, remaining):
    site.scheduler.cron("0,10 * * * *", name="rates", catch_up=0)(lambda ctx: None)
    site.scheduler.cron("20 * * * *", name="report", catch_up=0)(lambda ctx: None)
    with site.simulate(instances=1) as simulation:
        for _ in range(2):
            site.be_down(minutes=9)
        if is_dismissed:
            simulation.store.dismiss("rates")
        site.be_down(minutes=9)
    assert len(site.texts) == 2
    assert f"\n\nThe problem remains for {remaining}." in site.texts[1]


def test_slot_that_is_lost_at_the_very_time_of_another_alert_is_reported(site):
    def export(ctx):
        if ctx.reason == "manual":
            if ctx.job == "orders":
                simulation.store.run_now("rates")
            ctx.sleep(100)

    site.scheduler.cron(minute=0, name="orders")(export)
    site.scheduler.cron(minute=0, second=outbox.GATHER_MS // 1000, name="rates")(export)
    with site.simulate() as simulation:
        simulation.advance(hours=1)
        simulation.store.run_now("orders")
        simulation.advance(minutes=5)
    assert site.subjects == ["orders has lost slots", "rates has lost slots"]


@pytest.mark.parametrize("takes_ctx", [True, False])
def test_first_command_in_the_warning_about_lost_slots_repeats_no_work(site, caplog, takes_ctx):
    caplog.set_level(logging.WARNING, "leaselib")
    calls = []
    function = (lambda ctx: calls.append(ctx.slot)) if takes_ctx else (lambda: calls.append(None))
    site.scheduler.add(function, Every(minutes=1), name="rates")
    with site.simulate(instances=1) as simulation:
        site.be_down(minutes=5)
        (warning,) = (text for text in caplog.messages if " lost, because" in text)
        command = re.search(r"`leaselib ([^`]*)`", warning)[1].replace(" URL", "")
        calls_before = len(calls)
        assert run_command(shlex.split(command), "sqlite:///jobs.db", simulation.store) == 0
    assert (len(calls) > calls_before) is takes_ctx  # Without ctx, the run that caught up has done the work.


@pytest.mark.parametrize("kind", ["code", "stored"])
def test_slots_that_extra_runs_displace_do_not_throttle_a_downtime_of_the_same_job(site, kind):
    def sync(ctx):
        ctx.sleep(70 if ctx.reason == "manual" else 0)

    site.scheduler.handler("sync")(sync) if kind == "stored" else site.scheduler.add(sync, Every(60), name="sync")
    with site.simulate(instances=1) as simulation:
        if kind == "stored":
            site.scheduler.put_job("sync:1", "sync", Every(60))
        for _ in range(2):  # The second alert is throttled.
            simulation.advance(seconds=80)
            site.scheduler.run_now("sync:1" if kind == "stored" else "sync")
        simulation.advance(minutes=2)
        assert ["was in the way" in text for text in site.texts] == [True]
        site.be_down(minutes=5)
        assert ["no instance started it" in text for text in site.texts] == [False, True]


@pytest.mark.parametrize("takes_ctx", [True, False])
def test_alert_asks_for_a_rerun_only_if_a_repair_would_make_a_call(site, takes_ctx):
    site.scheduler.add((lambda ctx: None) if takes_ctx else (lambda: None), Every(hours=1), name="report")
    with site.simulate(instances=1) as simulation:
        simulation.advance(minutes=2)
        site.scheduler.stop()
        simulation.advance(hours=3)
        simulation.start()  # It catches up the latest slot.
        simulation.advance(minutes=1)
    assert site.subjects == ["report has lost slots"]
    assert ("--missing`" in site.texts[0]) is takes_ctx


def test_interrupted_rerun_is_reported_with_the_slot_that_it_repeats(site):
    @site.scheduler.every(days=1, max_attempts=1)
    def report(ctx):
        if ctx.reason == "manual":
            simulation.kill()

    with site.simulate(instances=2) as simulation:
        simulation.advance(days=1)
        (run,) = simulation.store.runs("report")
        simulation.store.rerun("report", run.slot)
        simulation.advance(minutes=2)
    assert site.subjects == ["report did not finish"]
    assert site.texts[0].startswith("The run of job 'report' for 2026-03-02 00:00:00 UTC did not finish.")


@pytest.mark.parametrize("is_rerun", [False, True])
def test_command_in_the_hang_alert_prevents_a_third_call_and_spares_the_next_run(site, capsys, is_rerun):
    attempts = []

    def follow_advice():
        words = shlex.split(re.search(r"`leaselib cancel URL ([^`]*)`", site.texts[0])[1])
        return run_command(["cancel", *words], "sqlite:///jobs.db", simulation.store)

    @site.scheduler.every(days=1, max_runtime=10)
    def newsletter(ctx):
        if is_rerun and simulation.now.hour == 0 and ctx.slot.day == 2:
            return
        attempts.append((ctx.slot.day, ctx.attempt))
        if ctx.slot.day == 3:
            assert follow_advice() == 1
            ctx.sleep(8)
            return
        if ctx.attempt == 2:
            assert follow_advice() == 0
        simulation.advance(minutes=5)
        ctx.check()

    with site.simulate(instances=3) as simulation:
        simulation.advance(days=1)
        if is_rerun:
            simulation.store.rerun("newsletter", simulation.store.runs("newsletter")[0].slot)
        simulation.advance(days=1)
        assert simulation.store.runs("newsletter")[0].status == "success"
    assert attempts == [(2, 1), (2, 2), (3, 1)]


@pytest.mark.parametrize(("max_attempts", "cancels", "calls"), [(1, False, 1), (2, False, 2), (2, True, 1)])
def test_alert_about_a_hang_says_whether_another_call_starts_and_its_advice_works(site, max_attempts, cancels, calls):
    attempts = []

    @site.scheduler.every(days=1, max_runtime=10, max_attempts=max_attempts)
    def newsletter(ctx):
        attempts.append(ctx.attempt)
        if ctx.attempt == 1:
            simulation.advance(seconds=45)
            if cancels:
                simulation.store.cancel("newsletter")
            simulation.advance(minutes=3)

    with site.simulate(instances=2) as simulation:
        simulation.advance(days=1)
    assert (site.subjects[0], len(attempts)) == ("newsletter hangs", calls)
    for phrase in ("Another call will start", "leaselib cancel URL newsletter 2026-", "max_attempts=1"):
        assert (phrase in site.texts[0]) is (max_attempts > 1)


def test_simulation_reports_blocked_and_overdue_jobs(site):
    calls = []

    @site.scheduler.every(minutes=5)
    def sync(ctx):
        calls.append(ctx.slot)
        ctx.sleep(1800 if len(calls) == 1 else 0)

    with site.simulate() as simulation:
        simulation.store.put_job("thanks:anna", "thanks", At(START + timedelta(hours=1)))
        simulation.advance(hours=3)
    assert site.subjects == ["sync is blocked by a long run", "thanks has not started"]
    assert "`leaselib cancel URL sync 2026-03-01T03:00:00" in site.texts[0]


@pytest.mark.parametrize("refused", [ListEntries, PutEntry])
def test_alert_is_sent_once_by_an_instance_that_cannot_consult_the_store(site, monkeypatch, refused):
    with site.simulate(instances=1) as simulation:
        send = simulation.store.send_requests

        def refuse(requests, *timeout):
            if any(isinstance(request, refused) and "alerts" in request.kind for request in requests):
                raise StoreError("The server is away.", transient=True)
            return send(requests, *timeout)

        monkeypatch.setattr(simulation.store, "send_requests", refuse)
        site.invoice("anna")
        site.invoice("ben")
    assert site.subjects == ["invoice failed (ConnectionError)"]


def test_alerts_of_one_outage_wait_for_the_store_only_once(site, monkeypatch):
    for number in range(6):
        site.scheduler.add(site.call_api, Every(hours=1), name=f"report-{number}")
    with site.simulate(instances=1) as simulation:
        simulation.advance(seconds=5)
        send, timeouts = simulation.store.send_requests, []

        def time_out(requests, *timeout):
            if any(isinstance(request, ListEntries | PutEntry) and "alerts" in request.kind for request in requests):
                timeouts.append(requests)
                raise StoreError("The server did not respond.", transient=True)
            return send(requests, *timeout)

        monkeypatch.setattr(simulation.store, "send_requests", time_out)
        simulation.advance(seconds=58)
        assert len(site.subjects) == 6
        assert len(timeouts) <= 2  # The overdue scan also looks for unsent alerts.


def test_alert_that_could_not_be_saved_is_saved_before_a_restart(site, monkeypatch):
    with site.simulate(instances=1) as simulation:
        site.invoice("anna")
        send = simulation.store.send_requests

        def refuse(requests, *timeout):
            if any(isinstance(request, PutEntry) and "alerts" in request.kind for request in requests):
                raise StoreError("The server is away.", transient=True)
            return send(requests, *timeout)

        with monkeypatch.context() as patch:
            patch.setattr(simulation.store, "send_requests", refuse)
            site.invoice("ben")
        site.recycle()
        simulation.advance(hours=2)
    assert "The problem remains for 'invoice:ben'." in site.texts[-1]


def test_problem_that_arises_while_an_alert_is_being_sent_is_kept_for_later():
    store = MemoryStore()
    failures, later_failures = [], []

    def mail(subject, text):
        scheduler.put_job("invoice:ben", "invoice", At(store.now() + timedelta(seconds=0.5)))
        until(lambda: len(failures) == 2, "the second failure")
        until(lambda: store.now() > failures[1].at, "the store's clock")
        later_failures.append(failures[1].job)

    with Scheduler(store) as scheduler:
        scheduler.on_problem(mail)
        scheduler.on("failed", failures.append)
        scheduler.handler("invoice")(lambda: 1 / 0)
        scheduler.put_job("invoice:anna", "invoice", At(store.now()))
        until(lambda: later_failures, "the alert")
    (unsent,) = store.list_entries(EntryKind.UNSENT_ALERTS)
    assert list(alerts.Alert.decode(unsent.text).jobs) == later_failures == ["invoice:ben"]


def test_malformed_entries_keep_no_alert_from_being_sent(site):
    with site.simulate(instances=1) as simulation:
        for kind in (EntryKind.ALERTS, EntryKind.UNSENT_ALERTS):
            simulation.store.send_requests(
                [PutEntry(kind, text, text) for text in ("{", "[]", "sent x", '{"kind": 1}')]
            )
        site.invoice("anna")
    assert site.subjects == ["invoice failed (ConnectionError)"]


def test_jobs_without_problems_need_the_alert_thread_only_at_the_start(site, monkeypatch):
    site.api_error = None
    site.scheduler.add(site.call_api, Every(minutes=5), name="orders")
    steps, step = [], alerts.Alerts.step
    monkeypatch.setattr(alerts.Alerts, "step", lambda self: steps.append(step(self)))
    with site.simulate(instances=1) as simulation:
        simulation.advance(hours=2)
    assert len(steps) == 1


def test_slow_alert_function_delays_neither_the_log_nor_listeners(caplog):
    sending, release = threading.Event(), threading.Event()
    with started() as app:
        app.scheduler.on_problem(lambda subject, text: (sending.set(), release.wait(WAIT_S)))
        try:
            app.scheduler.add(lambda: 1 / 0, Every(0.05), name="sync")
            assert sending.wait(WAIT_S)
            caplog.clear()
            until(lambda: sum(text.startswith("failed job=sync") for text in caplog.messages) >= 2, "the log")
        finally:
            release.set()


def test_instances_that_fail_together_send_one_alert(store, monkeypatch):
    monkeypatch.setattr(alerts, "RIVAL_DELAY_MS", (5, 50))
    together, subjects, rivals = threading.Barrier(3, timeout=WAIT_S), [], set()
    reserve = alerts.Ledger.reserve

    def mail(subject, text):
        subjects.append(subject)
        until(lambda: len(rivals) == 3, "each instance to try to send")

    def invoice():
        together.wait()
        raise ConnectionError

    monkeypatch.setattr(alerts.Ledger, "reserve", lambda self, *key: (reserve(self, *key), rivals.add(self))[0])
    schedulers = [Scheduler(store, max_workers=1) for _ in range(3)]
    for number, scheduler in enumerate(schedulers):
        scheduler.on_problem(mail)
        scheduler.handler("invoice")(invoice)
        scheduler.put_job(f"invoice:{number}", "invoice", At(store.now()))
    with schedulers[0], schedulers[1], schedulers[2]:
        until(lambda: any(one.text.startswith("sent") for one in store.list_entries(EntryKind.ALERTS)), "the alert")
    assert subjects == ["invoice failed (ConnectionError)"]


def test_function_that_is_added_after_the_start_gets_the_alerts_of_an_earlier_instance(store):
    tries = []

    def mail(subject, text):
        tries.append(subject)
        if len(tries) == 1:
            raise ConnectionRefusedError

    with Scheduler(store) as first:
        first.on_problem(mail)
        first.handler("invoice")(lambda: 1 / 0)
        first.put_job("invoice:anna", "invoice", At(store.now()))
        until(lambda: tries, "the first try")
    with Scheduler(store) as second:
        second.on_problem(mail)
        until(lambda: len(tries) == 2, "the second try")
    assert tries == ["invoice failed (ZeroDivisionError)"] * 2
    assert store.list_entries(EntryKind.UNSENT_ALERTS) == []


def test_running_instance_sends_the_alert_of_one_that_has_stopped(store):
    tries = []

    def mail(subject, text):
        tries.append(subject)
        if len(tries) == 1:
            raise ConnectionRefusedError

    with Scheduler(store) as new:
        new.on_problem(mail)
        new.add(lambda: 1 / 0, Every(days=3650), name="invoice")
        engine = new._internals.launcher.runtime
        until(lambda: engine.events.alerts._thread is None, "the new instance's look at the start")
        with Scheduler(store) as old:
            old.on_problem(mail)
            old.add(lambda: 1 / 0, Every(days=3650), name="invoice")
            assert old.run_now("invoice") == "won"
            until(lambda: tries, "the first try")
        look_for_unsent_alerts(new)
        until(lambda: len(tries) == 2, "the second try")
    assert tries == ["invoice failed (ZeroDivisionError)"] * 2


@pytest.mark.parametrize("cancels", [False, True])
def test_advice_on_a_hung_call_leads_to_its_restart_and_rerun(site, cancels):
    pages = {}

    @site.scheduler.every(days=1, max_runtime=10, max_attempts=1)
    def newsletter(ctx):
        app = dashboard(simulation.store, authorize=allow_all)
        if cancels:
            simulation.store.cancel("newsletter")
        simulation.advance(seconds=50)
        pages["job"] = fetch(app, "/job?name=newsletter").text
        simulation.advance(minutes=3)
        pages["run"] = fetch(app, f"/run?job=newsletter&slot={to_ms(ctx.slot)}").text

    with site.simulate(instances=2) as simulation:
        simulation.advance(days=1)
    assert "to end the hung call" in pages["job"]
    assert "Cancel a run only if it must not start again" in pages["job"]
    assert "This run is not started again." in site.texts[0]
    assert "Restart its instance first" in pages["run"]
    assert ("URL --missing`" in site.texts[-2]) is not cancels
    assert ("rerun URL newsletter 2026-" in site.texts[0]) is cancels
    assert "Its work is done, so do not run it again." in site.texts[-1]
