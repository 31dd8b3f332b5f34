"""Two programs share a store, and each team gets the alerts about its own jobs."""

import json
import logging
from contextlib import ExitStack

import pytest

from leaselib import Every, MemoryStore, Scheduler
from leaselib._engine.runtime.notifications.alerts import findings, limits
from leaselib._engine.runtime.notifications.alerts import policy as alerts
from leaselib._engine.runtime.notifications.alerts.ledger import Alert, Ledger
from leaselib._leases.formats.entries import EntryKind
from leaselib._leases.requests import PutEntry
from leaselib._util.clock import to_ms
from tests.support.waiting import until
from tests.unit.runtime.notifications.alerts.alerts import look_for_unsent_alerts, report_presence

pytestmark = pytest.mark.slow


class Team:
    """A program with the job `NAME-export` and the handler `NAME-mail`. Its alert function is called `alert`."""

    def __init__(self, stack, store, name, *, function_name="alert"):
        self.name, self.store = name, store
        self.subjects, self.tries, self.mail_is_down = [], 0, False
        self.scheduler = Scheduler(store, runner=name)
        self.scheduler.add(lambda ctx: None, Every(days=3650), name=f"{name}-export")
        self.scheduler.handler(f"{name}-mail")(lambda ctx: None)
        self.scheduler.put_job(f"{name}-mail:1", f"{name}-mail", Every(days=3650))

        def alert(subject, text):
            self.tries += 1
            if self.mail_is_down:
                raise ConnectionRefusedError
            self.subjects.append(subject)

        if function_name:
            alert.__qualname__ = function_name
            self.scheduler.on_problem(alert)
        stack.enter_context(self.scheduler)
        until(self._is_registered, "the registration")

    def _is_registered(self):
        report_presence(self.scheduler)
        return any(one.alive and f"{self.name}-export" in one.jobs for one in self.store.instances())

    def notice(self, event, job, **details):
        """Let the instance emit an event, and wait until it has dealt with the alert."""
        engine = self.scheduler._internals.launcher.runtime
        handler = job.partition(":")[0] if ":" in job else None
        with engine.lock:
            engine.emit(event, job=job, handler=handler, slot_ms=0, **details)
        self._await_alerts()

    def look(self):
        self.scheduler._internals.launcher.runtime.resume_alerts()
        self._await_alerts()

    def _await_alerts(self):
        delivery = self.scheduler._internals.launcher.runtime.events.alerts
        until(lambda: delivery._thread is None or (self.mail_is_down and self.tries), "the alert thread")


@pytest.fixture
def start(monkeypatch, caplog):
    caplog.set_level(logging.CRITICAL, "leaselib")
    monkeypatch.setattr("leaselib._engine.runtime.notifications.alerts.outbox.GATHER_MS", 0)
    with ExitStack() as stack:
        yield lambda *arguments, **options: Team(stack, *arguments, **options)


@pytest.fixture
def memory():
    return MemoryStore()


def test_each_program_hears_of_its_lost_slots_and_of_a_loss_of_data(start, store):
    teams = [start(store, name) for name in ("billing", "shop")]
    for team in teams:
        team.notice("skip", f"{team.name}-export", reason="missed")
        team.notice("store_error", f"{team.name}-export", reason="reset")
    for team in teams:
        assert team.subjects == [f"{team.name}-export has lost slots", "The job store has lost data"]


def test_many_failures_of_one_program_do_not_use_up_the_alerts_of_another(start, memory):
    billing, shop = start(memory, "billing"), start(memory, "shop")
    for number in range(limits.MAX_TOPICS + 1):
        shop.notice("failed", f"shop-{number}")
    billing.notice("failed", "billing-export")
    assert shop.subjects[limits.MAX_TOPICS :] == ["More jobs have problems (failed)"]
    assert billing.subjects == ["billing-export failed"]


@pytest.mark.parametrize("job", ["billing-export", "billing-mail:1"])
@pytest.mark.parametrize("event", ["overdue", "blocked"])
@pytest.mark.parametrize("function_name", ["alert", "notify"])
def test_finding_of_the_scan_goes_to_the_program_that_runs_the_job(start, memory, job, event, function_name):
    billing, shop = start(memory, "billing", function_name=function_name), start(memory, "shop")
    shop.notice(event, job)
    shop.look()
    billing.look()
    assert (shop.subjects, [subject.split()[0] for subject in billing.subjects]) == ([], [job.partition(":")[0]])
    assert memory.list_entries(EntryKind.UNSENT_ALERTS) == []


def test_instance_finds_its_alert_although_another_program_has_won_the_scan(start, store):
    billing, shop = start(store, "billing"), start(store, "shop")
    look_for_unsent_alerts(shop.scheduler)
    until(lambda: store.list_entries(EntryKind.SCAN_ELECTION), "the election")
    shop.notice("blocked", "billing-export")
    look_for_unsent_alerts(billing.scheduler)
    until(lambda: billing.subjects, "the alert")
    assert (billing.subjects, shop.subjects) == (["billing-export is blocked by a long run"], [])


def test_look_for_unsent_alerts_costs_no_round_trip_of_its_own(start, memory, monkeypatch):
    shop = start(memory, "shop")
    shop.look()
    batches, execute = [], memory.execute
    monkeypatch.setattr(memory, "execute", lambda calls, timeout: batches.append(calls) or execute(calls, timeout))
    look_for_unsent_alerts(shop.scheduler)
    until(lambda: memory.list_entries(EntryKind.OVERDUE_SCAN), "the scan")
    kinds = [{getattr(call, "kind", None) for call in calls} for calls in batches.copy()]
    assert [EntryKind.SCAN_ELECTION in one for one in kinds if EntryKind.UNSENT_ALERTS in one] == [True]


def test_overdue_job_of_a_stopped_program_is_reported_at_once_by_another(start, memory):
    billing, shop = start(memory, "billing"), start(memory, "shop")
    billing.scheduler.stop()
    shop.notice("overdue", "billing-export")
    assert shop.subjects == ["billing-export has not started"]


def test_alert_that_its_own_program_does_not_take_is_sent_by_another(start, memory, monkeypatch):
    start(memory, "billing", function_name=None)
    shop = start(memory, "shop")
    shop.notice("overdue", "billing-export")
    assert shop.subjects == []
    monkeypatch.setattr(alerts, "OFFER_MS", -1)
    shop.look()
    assert shop.subjects == ["billing-export has not started"]


@pytest.mark.parametrize("job", ["billing-export", "billing-mail:1"])
@pytest.mark.parametrize(("event", "reason"), [("failed", None), ("skip", "missed")])
@pytest.mark.parametrize("release", ["current", "0.8"])
def test_unsent_alert_waits_for_the_restart_of_its_program(start, memory, monkeypatch, job, event, reason, release):
    monkeypatch.setattr(findings, "_remains", lambda *_: True)  # The events are not in the jobs' records.
    billing, shop = start(memory, "billing"), start(memory, "shop")
    billing.mail_is_down = True
    billing.notice(event, job, reason=reason)
    shop.look()
    billing.scheduler.stop()
    if release == "0.8":
        rewrite_as_release_0_8(memory)
    shop.look()
    billing = start(memory, "billing")
    billing.look()
    assert (len(billing.subjects), shop.subjects) == (1, [])


def test_alert_that_a_rival_has_sent_since_the_last_look_is_not_reserved(memory):
    first, second = (Ledger(memory, lambda: 0, 0) for _ in range(2))
    first.refresh()
    second.refresh()
    assert first.reserve("key", None)
    assert not second.reserve("key", None)
    first.mark_sent(["key"], first.now_ms())
    first.release("key")
    assert not second.reserve("key", None)


def rewrite_as_release_0_8(store):
    (entry,) = store.list_entries(EntryKind.UNSENT_ALERTS)
    alert = Alert.decode(entry.text)
    alert = alert._replace(topic="lost slots") if alert.kind == "skip" else alert
    fields = {name: value for name, value in alert._asdict().items() if name not in ("program", "losses")}
    key = limits.key_of(entry.name.split()[0], alert)
    store.send_request(PutEntry(EntryKind.UNSENT_ALERTS, entry.name, ""))
    store.send_request(PutEntry(EntryKind.UNSENT_ALERTS, key, json.dumps(fields)))


def test_unsent_alert_of_a_program_that_stays_down_is_sent_by_another(start, memory, monkeypatch):
    monkeypatch.setattr(findings, "_remains", lambda *_: True)
    billing, shop = start(memory, "billing"), start(memory, "shop")
    billing.mail_is_down = True
    billing.notice("failed", "billing-export")
    billing.scheduler.stop()
    in_an_hour_ms = to_ms(memory.now()) + alerts.QUIET_PERIOD_MS
    monkeypatch.setattr(alerts.Ledger, "now_ms", lambda _: in_an_hour_ms)
    shop.look()
    assert shop.subjects == ["billing-export failed"]
