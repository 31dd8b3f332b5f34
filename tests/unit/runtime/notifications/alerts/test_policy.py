"""One instance's alerts beside unusual entries, rivals and failures, on virtual time."""

import re
from unittest import mock

import pytest

from leaselib import At, Event, StoreError
from leaselib._engine.core.attempts.leases import TOO_MANY_HUNG
from leaselib._engine.runtime.notifications.alerts.ledger import (
    MAX_JOBS,
    MAX_SENDING_MS,
    QUIET_PERIOD_MS,
    Alert,
    Ledger,
)
from leaselib._engine.runtime.notifications.alerts.limits import MAX_TOPICS
from leaselib._engine.runtime.notifications.alerts.owners import Program
from leaselib._engine.runtime.notifications.alerts.policy import OFFER_MS, Alerts
from leaselib._engine.runtime.notifications.alerts.texts import Incident
from leaselib._engine.runtime.notifications.late_returns import LateReturn
from leaselib._engine.runtime.notifications.listeners import Listeners
from leaselib._jobs.wording.missing_work import NOT_A_SLOT, NOT_A_SLOT_HUNG
from leaselib._leases.formats.entries import EntryKind
from leaselib._leases.requests import ListEntries, PutEntry
from leaselib._leases.time_limits import REQUEST_TIMEOUT_S
from leaselib._util import clock
from leaselib.stores import Finding
from tests.support.records import stored_runs
from tests.support.records.job_records import START
from tests.support.records.job_states import M, run
from tests.support.records.scripted_records import ALWAYS, outage


class Instance:
    """An instance that has only one job or handler. Its alert function records each try."""

    def __init__(self, records, name="own"):
        self.records = records
        self.subjects, self.texts = [], []
        self.mail_is_down = False
        self.has_queued_events = False
        self.listeners = Listeners()
        self.listeners.add_alert(self.mail)
        self.alerts = Alerts(
            self.listeners,
            records.store,
            records.wall_ms,
            records.wall_ms(),
            own_names=lambda: {name},
            has_queued_events=lambda: self.has_queued_events,
        )

    def mail(self, subject, text):
        self.subjects.append(subject)
        self.texts.append(text)
        if self.mail_is_down:
            raise ConnectionRefusedError

    def emit(self, name, job="own", reason=None, **fields):
        now = self.records.now
        self.alerts.receive(Incident(Event(name, job, now, None, None, "web-1", now, reason, **fields)))

    def return_late(self, slot_ms, takeover="failed", job="own"):
        own = run(slot_ms)._replace(job=job)
        stored = own._replace(token="other", attempt=2, status=takeover)
        self.alerts.receive_late_return(LateReturn(own, stored, self.records.wall_ms()))

    def wait(self, seconds):
        end_ms = self.records.wall_ms() + seconds * 1000
        for _ in range(100):
            due_ms = self.alerts.due_ms()
            if due_ms is None or due_ms > end_ms:
                self.records.sleep((end_ms - self.records.wall_ms()) / 1000)
                return
            self.records.sleep(max(0, due_ms - self.records.wall_ms()) / 1000)
            self.alerts.step()
        pytest.fail("The alerts are in a busy loop.")

    def fail_to_send(self, name):
        """Leave an alert in the store, and return its key."""
        self.mail_is_down = True
        self.emit(name)
        self.wait(0)
        self.mail_is_down = False
        self.subjects.clear()
        (key,) = unsent(self.records)
        return key


@pytest.fixture
def instance(scripted):
    return Instance(scripted)


def unsent(records):
    return {entry.name: Alert.decode(entry.text) for entry in records.store.list_entries(EntryKind.UNSENT_ALERTS)}


def successor_of(records, name="own"):
    """Return a new instance that has had time to send what it found in the store."""
    successor = Instance(records, name)
    successor.alerts.resume()
    successor.wait(15)
    return successor


def fail_one_off(instance, name, handler="remind"):
    instance.records.put(name, At(instance.records.now), handler)
    stored_runs.run(instance.records.store, name, "failed", error="OSError: no answer")
    instance.emit("failed", name, handler=handler)


def ledger_of(records):
    ledger = Ledger(records.store, records.wall_ms, records.wall_ms())
    ledger.refresh()
    return ledger


@pytest.mark.parametrize("name", ["interrupted", "blocked", "overdue"])
def test_burst_of_events_costs_few_round_trips_before_the_first_alert(instance, name):
    store = instance.records.store
    with mock.patch.object(store, "send_batch", wraps=store.send_batch) as send:
        for number in range(200):
            instance.emit(name, f"job-{number}", "max_attempts")
        instance.emit("failed")
        while not instance.subjects:
            instance.alerts.step()
    assert 0 < send.call_count < 25
    instance.wait(0)
    assert len(instance.subjects) == 1 + MAX_TOPICS + 1


def test_reservation_holds_only_its_own_alert_and_only_for_a_while(scripted):
    assert ledger_of(scripted).reserve("one", None)
    assert ledger_of(scripted).reserve("two", None)
    assert not ledger_of(scripted).reserve("one", None)
    scripted.sleep(MAX_SENDING_MS / 1000)
    assert ledger_of(scripted).reserve("one", None)


def test_alert_from_a_clock_that_was_ahead_silences_no_other(scripted):
    scripted.set_time(5)
    ledger_of(scripted).mark_sent(["key"], scripted.wall_ms())
    scripted.set_time(1)
    assert ledger_of(scripted).sent_times() == {}


@pytest.mark.parametrize("fate", ["unreadable", "dropped"])
def test_alert_is_not_left_to_the_owner_of_a_job_that_is_unreadable_or_dropped(scripted, fate):
    scripted.register("job")
    program, alert = Program(scripted.store, lambda: {"own"}), Alert("failed", "job", "", "", jobs=("job",))
    assert program.leaves_to_another(alert, scripted.wall_ms())
    if fate == "unreadable":
        scripted.store.damage("job")
    else:
        scripted.sleep(60)
        scripted.stop("a")
        scripted.start("b", group="v2", related_groups=("v1",))
    assert not program.leaves_to_another(alert, scripted.wall_ms())


@pytest.mark.parametrize(("absence_s", "subjects"), [(3_599, []), (3_600, ["job failed"])])
def test_unsent_alert_waits_an_hour_for_the_program_that_has_its_job(scripted, absence_s, subjects):
    scripted.register("job")
    stored_runs.run(scripted.store, "job", "failed", slot_ms=scripted.wall_ms(), error="OSError: no answer")
    owner = Instance(scripted, "job")
    owner.mail_is_down = True
    owner.emit("failed", "job")
    owner.wait(0)
    scripted.crash("a")
    scripted.sleep(absence_s)
    assert successor_of(scripted).subjects == subjects


def test_alert_that_another_instance_has_sent_is_not_repeated_during_an_outage(scripted, instance):
    scripted.register("own")
    stored_runs.run(scripted.store, "own", "failed", slot_ms=scripted.wall_ms(), error="OSError: no answer")
    sender = Instance(scripted)
    sender.fail_to_send("failed")
    instance.emit("store_error", None, "reset")  # While it sends this alert, it sees the unsent one.
    instance.wait(0)
    instance.subjects.clear()
    instance.alerts.resume()
    sender.wait(60)
    scripted.store.fail(ListEntries, outage(), times=ALWAYS)
    instance.wait(15)
    assert (sender.subjects, instance.subjects) == (["own failed"], [])


def test_transient_error_of_a_stored_job_is_not_watched_because_its_end_may_never_be_reported(instance):
    instance.emit("store_error", "remind:1", "locked", handler="remind")
    assert instance.alerts.due_ms() is None


def test_alert_about_a_store_error_is_not_kept_for_a_retry(scripted, instance):
    instance.mail_is_down = True
    instance.emit("store_error", None, "permanent")
    instance.wait(0)
    instance.emit("store_ok", None)
    assert (len(instance.subjects), instance.alerts.due_ms(), unsent(scripted)) == (1, None, {})


def test_offer_to_another_program_gathers_further_jobs_without_being_extended(scripted, instance):
    first_ms = scripted.wall_ms()
    for name in ("remind:1", "remind:2"):
        scripted.put(name, At(START))
        instance.emit("overdue", name, handler="remind")
        instance.wait(1)
    (offer,) = unsent(scripted).values()
    assert (offer.jobs, offer.since_ms) == (("remind:1", "remind:2"), first_ms)


def test_alert_is_not_offered_if_one_about_the_same_handler_is_waiting_here(scripted, instance):
    instance.mail_is_down = True
    instance.emit("overdue", "remind:deleted", handler="remind")
    instance.wait(1)
    scripted.put("remind:1", At(START))
    instance.emit("overdue", "remind:1", handler="remind")
    instance.wait(1)
    assert [alert.jobs for alert in unsent(scripted).values()] == [("remind:deleted", "remind:1")]


def test_overdue_job_without_an_owner_is_reported_while_another_is_offered(scripted, instance):
    for handler in ("remind", "thank"):  # Only `remind` has an instance.
        scripted.put(f"{handler}:1", At(START), handler)
        instance.emit("overdue", f"{handler}:1", handler=handler)
    instance.wait(1)
    assert instance.subjects == ["thank has not started"]


def test_alert_that_cannot_be_offered_is_sent_here(scripted, instance):
    scripted.put("remind:1", At(START))
    scripted.crash("a")  # It still counts as running, but writes no more reports.
    scripted.store.fail(PutEntry, outage())
    instance.emit("overdue", "remind:1", handler="remind")
    instance.wait(0)
    assert instance.subjects == ["remind has not started"]


@pytest.mark.parametrize(
    ("name", "waited_ms", "subjects"),
    [
        ("remind", 0, ["remind has not started"]),
        ("other", OFFER_MS - 1_000, []),
        ("other", OFFER_MS, ["remind has not started"]),
    ],
)
def test_offer_is_taken_at_once_by_its_owner_and_later_by_any_program(scripted, instance, name, waited_ms, subjects):
    scripted.put("remind:1", At(START))
    instance.emit("overdue", "remind:1", handler="remind")
    instance.wait(waited_ms / 1000)
    assert (instance.subjects, successor_of(scripted, name).subjects) == ([], subjects)


def test_unsent_alert_is_left_to_the_program_that_has_its_job(scripted, instance):
    scripted.register("own")
    scripted.run("own", "failed")
    instance.fail_to_send("failed")
    assert successor_of(scripted, "other").subjects == []
    assert successor_of(scripted, "own").subjects == ["own failed"]


@pytest.mark.parametrize("is_waiting_here", [False, True])
def test_entry_whose_key_does_not_fit_its_alert_is_not_sent(scripted, instance, is_waiting_here):
    key = instance.fail_to_send("failed")
    ledger_of(scripted).save(key, Alert("future", "other", "A new kind of problem", "", since_ms=1))
    sender = instance if is_waiting_here else Instance(scripted)
    sender.alerts.resume()
    sender.wait(5)
    assert sender.subjects == []


def test_newer_entry_that_does_not_fit_its_key_does_not_replace_a_waiting_alert(scripted, instance):
    scripted.register("own")
    scripted.run("own", "failed")
    key = instance.fail_to_send("failed")
    instance.wait(1)
    ledger_of(scripted).save(key, Alert("future", "other", "A new kind of problem", "", since_ms=scripted.wall_ms()))
    instance.wait(60)
    assert instance.subjects == ["own failed"]


def test_alert_for_a_function_that_this_program_lacks_stays_in_the_store(scripted, instance):
    key = instance.fail_to_send("failed")
    ledger = ledger_of(scripted)
    other_key = f"other {key.partition(' ')[2]}"
    ledger.save(other_key, ledger.unsent[key])
    ledger.delete(key)
    sender = Instance(scripted)
    sender.alerts.resume()
    sender.wait(5)
    assert (sender.subjects, list(unsent(scripted))) == ([], [other_key])


def test_closing_instance_tries_only_once_to_save_an_alert(scripted, instance):
    scripted.store.fail(ListEntries, outage(), times=ALWAYS)
    instance.emit("failed")
    instance.alerts.close()
    instance.wait(0)
    assert (instance.subjects, instance.alerts.due_ms()) == (["own failed"], None)


@pytest.mark.parametrize("is_closing", [False, True])
def test_stopping_instance_sends_its_newest_unsaved_alert_first(scripted, instance, is_closing):
    scripted.store.fail(ListEntries, outage(), times=ALWAYS)
    for job in ("report", "backup", "billing"):
        instance.emit("failed", job)
        scripted.sleep(1)
    instance.alerts.hurry(5_000)
    if is_closing:
        instance.alerts.close()
    instance.wait(0)
    assert instance.subjects == ["billing failed", "backup failed", "report failed"]


def test_unsaved_alert_that_gathers_lost_slots_holds_up_no_other_during_a_stop(scripted, instance):
    scripted.store.fail(ListEntries, outage(), times=ALWAYS)
    instance.emit("failed")
    instance.emit("skip", reason="missed")
    instance.alerts.hurry(5_000)
    instance.wait(0)
    assert instance.subjects == ["own failed"]


def test_successor_sends_at_once_an_alert_that_gave_way_during_a_stop(scripted, instance):
    instance.alerts.receive_nearly_full(Finding("note", "memory", "91% are used", "Free some."), "web-1")
    instance.has_queued_events = True
    instance.alerts.hurry(5_000)
    instance.alerts.step()  # This saves the alert.
    instance.alerts.step()  # The alert gives way to the queued events, and then the process ends.
    successor = Instance(scripted)
    successor.alerts.resume()
    successor.wait(5)
    assert instance.texts == []
    assert [text[:3] for text in successor.texts] == ["91%"]


def test_closing_instance_leaves_an_alert_that_a_rival_is_sending(scripted, instance):
    key = Instance(scripted).fail_to_send("failed")
    scripted.store.send_request(PutEntry(EntryKind.ALERTS, f"{key}/rival", "sending"))
    instance.emit("failed")
    instance.alerts.close()
    instance.wait(0)
    assert (instance.subjects, instance.alerts.due_ms()) == ([], None)


def test_new_losses_are_throttled_after_too_many_alerts(instance):
    for number in range(MAX_TOPICS + 1):
        instance.emit("skip", f"job-{number}", "missed")
        instance.wait(20)
    assert len(instance.subjects) == MAX_TOPICS


def test_each_function_hears_of_each_lost_slot_once_although_another_function_raises(instance):
    chatted = []
    instance.listeners.add_alert(lambda subject, text: chatted.append(subject))
    instance.mail_is_down = True
    for job in ("report", "backup"):
        instance.emit("skip", job, "missed")
        instance.wait(20)
    assert chatted == ["report has lost slots", "backup has lost slots"]


def test_lost_slots_are_reported_to_every_function(instance):
    chatted = []
    instance.listeners.add_alert(lambda subject, text: chatted.append(subject))
    instance.emit("skip", reason="missed")
    instance.wait(20)
    assert instance.subjects == chatted == ["own has lost slots"]


@pytest.mark.parametrize("is_sent", [True, False])
def test_job_that_already_has_an_alert_does_not_join_the_summary_at_the_limit_of_topics(scripted, instance, is_sent):
    for number in range(MAX_TOPICS):
        instance.emit("failed", f"job-{number}")
    if is_sent:
        instance.wait(1)
    else:
        instance.alerts.step()  # This only saves the alerts.
    other = Instance(scripted)
    other.emit("failed", "job-0")
    other.wait(1)
    assert other.subjects == ([] if is_sent else ["job-0 failed"])


@pytest.mark.parametrize(("state", "subjects"), [("fine", 0), ("unreadable", 1), ("hung", 1)])
def test_delayed_alert_is_dropped_only_if_its_job_is_known_to_be_fine(scripted, instance, state, subjects):
    scripted.register("own")
    instance.fail_to_send("lost")
    if state == "unreadable":
        scripted.store.damage("own")
    elif state == "hung":
        scripted.start("a", hung_calls=(("own", 0),))
    instance.wait(60)
    assert (len(instance.subjects), unsent(scripted)) == (subjects, {})


def test_throttled_alert_about_a_deleted_job_does_not_report_an_earlier_job_again(scripted, instance):
    for name in ("remind:reported", "remind:deleted"):
        fail_one_off(instance, name)
        instance.wait(1)
    scripted.store.delete_job("remind:deleted")
    instance.wait(QUIET_PERIOD_MS / 1000)
    assert instance.subjects == ["remind failed"]


@pytest.mark.parametrize(
    ("state", "remaining"),
    [
        ("deleted", "'remind:early'"),
        ("deleted, and another job is unreadable", "'remind:early'"),
        ("failed", "'remind:late'"),
    ],
)
def test_delayed_alert_names_jobs_that_it_had_no_room_for_only_if_the_rest_are_fine(
    scripted, instance, state, remaining
):
    instance.mail_is_down = True
    fail_one_off(instance, "remind:early")
    for number in range(MAX_JOBS - 1):
        instance.emit("failed", f"remind:deleted-{number}", handler="remind")
    fail_one_off(instance, "remind:late")  # The alert already names `MAX_JOBS` jobs, so it drops "remind:early".
    instance.wait(0)
    scripted.start("b", handlers=("thank",))  # The alert must not name this handler's failed job.
    fail_one_off(Instance(scripted), "thank:1", "thank")
    if state != "failed":
        scripted.store.delete_job("remind:late")
    if "unreadable" in state:
        scripted.store.damage("thank:1")
    instance.mail_is_down = False
    instance.wait(60)
    assert f"The problem remains for {remaining}." in instance.texts[-1]


@pytest.mark.parametrize("state", ["hung", "interrupted"])
def test_delayed_alert_describes_no_failure_if_the_remaining_job_has_no_failed_run(scripted, instance, state):
    scripted.put("remind:stuck", At(scripted.now))
    if state == "hung":
        scripted.start("a", handlers=("remind",), hung_calls=(("remind:stuck", 0),))
    else:
        slot_ms = stored_runs.run(scripted.store, "remind:stuck", "running", lease_ms=1_000)
        scripted.sleep(2)
        closing = stored_runs.claim(scripted.store, "remind:stuck", slot_ms, token="other", max_attempts=1)
        assert closing.outcome == "interrupted"
    instance.mail_is_down = True
    for name in ("remind:stuck", "remind:deleted"):
        instance.emit("failed", name, handler="remind")
    instance.wait(60)
    assert instance.texts[-1].startswith("This alert was delayed. The problem remains for 'remind:stuck'.")
    assert "For the details, use `leaselib runs URL remind:stuck`." in instance.texts[-1]


def test_program_is_identified_by_its_names_in_any_order(scripted):
    first, reordered, other = (Program(scripted.store, names.split).digest for names in ("a b", "b a", "a c"))
    assert first == reordered != other


@pytest.mark.parametrize(("name", "reason"), [("lost", "timeout"), ("interrupted", "max_attempts"), ("failed", None)])
def test_alert_names_every_instance_with_a_hung_call_of_its_job(scripted, instance, name, reason):
    scripted.register("own")
    for runner, job in {"a": "own", "b": "own", "c": "other"}.items():
        scripted.start(runner, hung_calls=((job, 0),))
    instance.emit(name, reason=reason)
    instance.wait(0)
    assert "may still do the work: a, b. Other instances may have a hung call too" in instance.texts[0]


@pytest.mark.parametrize(
    ("name", "is_hung", "says_so"), [("interrupted", False, True), ("interrupted", True, False), ("lost", False, False)]
)
def test_alert_says_that_nothing_needs_a_rerun_only_after_an_interruption_without_a_hung_call(
    scripted, instance, name, is_hung, says_so
):
    scripted.register("own")
    if is_hung:  # Its work may be missing after a restart.
        scripted.start("a", hung_calls=(("own", 0),))
    instance.emit(name)
    instance.wait(0)
    assert ("a repair has nothing to rerun" in instance.texts[0]) is says_so


def test_hang_alert_advises_a_check_before_any_instance_has_reported_a_hung_call(scripted, instance):
    scripted.register("own")
    instance.emit("lost", reason="timeout")
    instance.wait(0)
    assert "check `leaselib status URL --hung` before a repair." in instance.texts[0]


def test_hang_alert_warns_of_the_instances_that_have_not_reported_yet(scripted, instance):
    scripted.register("own")
    scripted.start("a", hung_calls=(("own", 0),))
    scripted.start("b")
    instance.emit("lost", reason="timeout")
    instance.wait(0)
    assert "may still do the work: a. Other instances may have a hung call too, now or later" in instance.texts[0]


def test_delayed_alert_does_not_advise_on_a_hang_that_has_ended(scripted, instance):
    instance.mail_is_down = True
    for name in ("remind:stuck", "remind:ended"):
        scripted.put(name, At(START))
        instance.emit("lost", name, "timeout", handler="remind")
        instance.wait(1)
    instance.wait(55)
    scripted.start("a", hung_calls=(("remind:stuck", 0),))
    instance.wait(5)
    assert "remains for 'remind:stuck'" in instance.texts[-1]
    assert "remind:ended" not in instance.texts[-1]


@pytest.mark.parametrize(("takeover", "count"), [("failed", MAX_TOPICS), ("running", MAX_TOPICS), ("success", 1)])
def test_late_returns_that_need_an_operator_pass_the_hourly_limit_without_flooding(instance, takeover, count):
    for number in range(1, MAX_TOPICS + 3):
        instance.return_late(number * M, takeover)
        instance.wait(3)
        assert len(instance.subjects) == min(number, count)


@pytest.mark.parametrize(("jobs", "alerts"), [(1, 1), (15, MAX_TOPICS + 1)])
def test_calls_that_return_together_each_get_their_command_once(instance, jobs, alerts):
    instance.emit("skip", reason="missed")
    for number in range(15):
        instance.return_late(number * M, job=f"job-{number % jobs}")
    instance.wait(3)
    assert (len(instance.texts), "".join(instance.texts).count("`leaselib dismiss")) == (alerts, 15)
    instance.wait(7200)
    assert instance.subjects[alerts:] == ["own has lost slots"]


def test_late_return_is_not_covered_by_the_later_alert_of_another_instance(scripted, instance):
    instance.return_late(M)
    other = Instance(scripted)
    other.return_late(2 * M)
    other.wait(3)
    instance.wait(0)
    assert instance.subjects == other.subjects == ["own has returned late"]


def test_successor_reports_each_late_return_that_a_killed_instance_was_gathering(scripted, instance):
    instance.return_late(M)
    instance.wait(0.5)
    instance.return_late(2 * M)
    instance.wait(1.2)
    (text,) = successor_of(scripted).texts
    assert (instance.texts, text.count("`leaselib dismiss")) == ([], 2)


@pytest.mark.parametrize(
    ("takeover", "commands"), [("running", ["cancel", "dismiss"]), ("failed", ["dismiss"]), (None, ["dismiss"])]
)
def test_late_return_advises_a_cancel_only_if_another_attempt_is_known_to_run(scripted, instance, takeover, commands):
    if takeover is None:  # The run has been deleted, or cannot be read.
        instance.alerts.receive_late_return(LateReturn(run(M), None, scripted.wall_ms()))
    else:
        instance.return_late(M, takeover)
    instance.wait(3)
    assert re.findall(r"`leaselib (\w+)", instance.texts[0]) == commands


@pytest.fixture
def batches(scripted, monkeypatch):
    """Return the round trips to the store. No instance is left whose reports would count."""
    scripted.crash("a")
    found, send = [], scripted.store.send_batch

    def record(requests, timeout=10):
        if requests:
            found.append(requests)
        return send(requests, timeout)

    monkeypatch.setattr(scripted.store, "send_batch", record)
    return found


@pytest.mark.parametrize("jobs", [1, 30])
def test_round_trips_for_the_first_alert_do_not_grow_with_the_failures(scripted, instance, batches, jobs):
    for number in range(jobs):
        scripted.register(f"job-{number}")
        scripted.run(f"job-{number}", "failed")
        instance.emit("failed", f"job-{number}")
    batches.clear()
    while not instance.subjects:
        instance.alerts.step()
    assert len(batches) <= 10
    assert len(unsent(scripted)) == min(jobs - 1, MAX_TOPICS)


def test_job_that_keeps_failing_does_not_rewrite_its_throttled_alert(instance, batches):
    for _ in range(2):
        instance.emit("failed")
        instance.wait(5)
    batches.clear()
    for _ in range(3):
        instance.emit("failed")
        instance.wait(5)
    assert (instance.subjects, batches) == (["own failed"], [])


def test_overdue_jobs_of_another_program_are_offered_together(scripted, instance, batches):
    for number in range(200):
        scripted.put(f"remind:{number}", At(START))
    batches.clear()
    for number in range(200):
        instance.emit("overdue", f"remind:{number}", handler="remind")
    instance.wait(0)
    assert len(batches) <= 6
    assert (len(unsent(scripted)), instance.subjects) == (1, [])


def test_locked_entry_is_no_outage_in_which_both_rivals_send(scripted, instance):
    key = Instance(scripted).fail_to_send("failed")
    scripted.store.send_request(PutEntry(EntryKind.ALERTS, f"{key}/rival", "sending"))
    scripted.sleep(1)
    scripted.crash("a")
    scripted.store.fail(PutEntry, StoreError("The entry is locked.", transient=True, locked=True))
    instance.emit("failed")
    instance.wait(0)
    assert instance.subjects == []
    assert unsent(scripted)[key].since_ms == scripted.wall_ms()


@pytest.mark.parametrize(
    ("kind", "is_locked", "waits_s"),
    [(PutEntry, False, 0), (PutEntry, True, REQUEST_TIMEOUT_S), (ListEntries, True, 0)],
    ids=["failed write", "write that waits for a locked file", "locked read"],
)
def test_alert_that_an_outage_keeps_from_being_saved_is_not_left_to_a_rival(
    scripted, instance, monkeypatch, kind, is_locked, waits_s
):
    def refuse(_):
        scripted.sleep(waits_s)
        raise StoreError("The store refused.", transient=True, locked=is_locked)

    monkeypatch.setattr(clock.SYSTEM, "boot_ns", lambda: scripted.wall_ms() * 1_000_000)
    key = Instance(scripted).fail_to_send("failed")
    scripted.store.send_request(PutEntry(EntryKind.ALERTS, f"{key}/rival", "sending"))
    scripted.sleep(1)
    scripted.crash("a")
    scripted.store.before(kind, refuse)
    instance.emit("failed")
    instance.alerts.close()
    instance.wait(waits_s)
    assert instance.subjects == ["own failed"]


def test_alert_that_a_rival_sends_just_before_the_reservation_is_not_sent_again(scripted, instance):
    rival = Instance(scripted)
    scripted.crash("a")
    for one in (instance, rival):
        one.emit("failed")
        one.alerts.step()  # This only saves the alert.
    scripted.store.before(PutEntry, lambda _: rival.wait(0))
    instance.wait(5)
    assert (instance.subjects, rival.subjects) == ([], ["own failed"])


def test_instances_that_save_at_the_same_time_keep_the_limit_of_topics(scripted):
    instances = [Instance(scripted), Instance(scripted)]
    for prefix, instance in zip("ab", instances, strict=True):
        ledger = ledger_of(scripted)
        for key in list(ledger.unsent):  # Neither sees what the other has saved.
            ledger.delete(key)
        for number in range(MAX_TOPICS):
            instance.emit("failed", f"{prefix}-{number}")
        instance.alerts.step()
    for instance in instances:
        instance.wait(0)
    assert len(instances[0].subjects) == MAX_TOPICS
    assert instances[1].subjects == ["More jobs have problems (failed)"]


def test_unexpected_error_postpones_an_alert(instance, monkeypatch):
    monkeypatch.setattr("leaselib._engine.runtime.notifications.alerts.policy.examine", lambda *_: 1 / 0)
    instance.emit("failed")
    with pytest.raises(ZeroDivisionError):
        instance.wait(0)
    assert instance.alerts.due_ms() == instance.records.wall_ms() + 60_000


def test_nearly_full_store_is_reported_once_for_each_reading_despite_a_failed_channel_and_a_restart(scripted, instance):
    instance.mail_is_down = True
    instance.alerts.receive_nearly_full(Finding("note", "memory", "91% are used", "Free some."), "web-1")
    instance.wait(0)
    successor = Instance(scripted)
    successor.alerts.resume()
    successor.wait(600)
    successor.alerts.receive_nearly_full(Finding("note", "memory", "96% are used", "Free some."), "web-1")
    for seconds in (0, 7200):
        successor.wait(seconds)
        assert [text[:3] for text in successor.texts] == ["91%", "96%"]


@pytest.mark.parametrize(("error", "alerts"), [(NOT_A_SLOT, 0), (NOT_A_SLOT_HUNG, 0), (TOO_MANY_HUNG, 1)])
def test_refused_manual_run_is_no_lost_slot(instance, error, alerts):
    instance.emit("skip", reason="busy", error=error)
    instance.wait(60)
    assert len(instance.subjects) == alerts


def test_stored_job_that_cannot_be_loaded_causes_one_alert(instance):
    """No `store_ok` follows its repair, so a repeated alert would never end."""
    instance.emit("store_error", "digest:1", "malformed", error="Its run is not JSON.")
    instance.wait(2 * QUIET_PERIOD_MS / 1000)
    assert instance.subjects == ["The job store has a malformed job"]
    assert "digest:1" in instance.texts[0]


def test_alert_is_sent_although_two_instances_reserve_it_at_the_same_moment(scripted):
    """An instance that finds a rival must release its reservation, or each would block the other for ever."""
    first, second = Instance(scripted), Instance(scripted)
    scripted.crash("a")
    for instance in (first, second):
        instance.emit("failed")
        instance.alerts.step()  # This only saves the alert.
    # The second instance tries to reserve between the first one's reservation and its search for rivals.
    scripted.store.before(PutEntry, lambda _: scripted.store.before(ListEntries, lambda _: second.wait(0)))
    first.wait(0)
    for _ in range(600):
        first.wait(0.5)
        second.wait(0.5)
    assert first.subjects + second.subjects == ["own failed"]


def test_repeated_losses_are_reported_when_the_first_quiet_period_ends(scripted, instance):
    for job, minutes in (("report", 50), ("backup", 1)):
        scripted.register(job)
        scripted.lose(job, scripted.now)
        instance.emit("skip", job, "missed")
        instance.wait(60 * minutes)
    for job in ("report", "backup"):
        instance.emit("skip", job, "missed")
    instance.wait(5 * 60)
    assert len(instance.subjects) == 2
    instance.wait(5 * 60)
    assert len(instance.subjects) == 3
