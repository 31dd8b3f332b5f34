"""Search for starved, lost and repeated alerts, with many failing jobs, slow replies, failing channels and restarts.

The real `Alerts` runs on virtual time. Each seed is a test of its own, so `-k` repeats one.
"""

import logging
import math
import random
from collections import deque
from datetime import timedelta
from functools import partial
from typing import NamedTuple

import pytest

from leaselib import Event
from leaselib._engine.runtime.notifications.alerts.policy import Alerts
from leaselib._engine.runtime.notifications.alerts.texts import Incident
from leaselib._engine.runtime.notifications.listeners import Listeners
from leaselib._util import clock
from leaselib._util.patience import note_reply
from leaselib.stores import Deadline
from tests.support.plugins.tiers import slow_except
from tests.support.records.job_records import START, Records
from tests.support.records.scripted_records import outage

HOUR_S = 3600
FAILING_S = 180
STOP_TIMEOUT_S = 25
RESERVATION_S = 120
TRIPS_PER_ALERT = 16
SUMMARY = "More jobs have problems (failed)"


class Channel(NamedTuple):
    """An alert function that takes `call_s`, and raises until `repaired_s`."""

    name: str
    call_s: float
    repaired_s: float


class Call(NamedTuple):
    channel: Channel
    subject: str
    at_s: float
    has_arrived: bool


class Site:
    """Runs one process after another, each as `AlertDelivery` and `Scheduler.stop` would."""

    def __init__(self, monkeypatch, failures, channels, reply_s, stops_s, stop_timeout_s=STOP_TIMEOUT_S):
        """Take the failures as pairs of a time and a job."""
        self.jobs = list(dict.fromkeys(job for _, job in failures))
        self.channels = channels
        self.reply_s = reply_s
        self.stops_s = stops_s
        self._stop_timeout_s = stop_timeout_s
        self._failures = deque(sorted(failures))

        self.first_failure_s = {}
        self.calls = []
        self._queue = deque()
        self._records = Records()
        self._records.start("web")
        for job in self.jobs:
            self._records.register(job)
            self._records.run(job, "failed")
        self._execute = self._records.store.send_batch
        monkeypatch.setattr(self._records.store, "send_batch", self._send_slowly)
        monkeypatch.setattr(clock.SYSTEM, "boot_ns", lambda: self._records.wall_ms() * 10**6)

    def __repr__(self):
        return f"{len(self.jobs)} jobs, replies of {self.reply_s} s, stops at {self.stops_s}, {self.channels}"

    @property
    def now_s(self):
        return (self._records.now - START).total_seconds()

    @property
    def _has_exited(self):
        return self.now_s > self._stop_s + self._stop_timeout_s

    def run_process(self, stop_s):
        """Start an instance, stop it at this time, and return when its process exits."""
        listeners = Listeners()
        for channel in self.channels:
            listeners.add_alert(partial(self._call, channel))
        wall_ms = self._records.wall_ms
        self._alerts = Alerts(
            listeners,
            self._records.store,
            wall_ms,
            wall_ms(),
            own_names=lambda: self.jobs,
            has_queued_events=lambda: bool(self._queue),
        )
        self._alerts.resume()
        self._stop_s = stop_s
        self._queue.clear()
        while not self._has_exited:
            while self._queue:
                self._alerts.receive(self._queue.popleft())
            if self.now_s >= stop_s:
                self._alerts.close()
            due_ms = self._alerts.due_ms()
            wait_s = math.inf if due_ms is None else (due_ms - wall_ms()) / 1000
            if wait_s <= 0:
                self._alerts.step()
            elif self.now_s >= stop_s:
                return
            else:
                next_failure_s = self._failures[0][0] if self._failures else math.inf
                self._sleep(min(wait_s, next_failure_s - self.now_s, stop_s - self.now_s))

    def _sleep(self, seconds):
        """Let time pass, in which jobs fail and the stop may begin. Later failures wait for the next process."""
        end_s = self.now_s + max(0.001, seconds)
        if self.now_s < self._stop_s <= end_s:
            self._records.now = START + timedelta(seconds=self._stop_s)
            self._alerts.hurry(self._stop_timeout_s * 1000 // 2)
        self._records.now = now = START + timedelta(seconds=end_s)
        while self._failures and self._failures[0][0] <= min(self.now_s, self._stop_s):
            _, job = self._failures.popleft()
            self.first_failure_s.setdefault(job, self.now_s)
            self._queue.append(Incident(Event("failed", job, now, 1, None, "web", now)))

    def _send_slowly(self, requests, timeout=10):
        if not requests:
            return []
        began_ns, limit_s = clock.SYSTEM.boot_ns(), Deadline(timeout).left()
        self._sleep(min(self.reply_s, limit_s))
        if self.reply_s > limit_s or self._has_exited:
            raise outage()
        note_reply(began_ns)
        return self._execute(requests, timeout)

    def _call(self, channel, subject, text):
        self._sleep(channel.call_s)
        has_arrived = self.now_s >= channel.repaired_s and not self._has_exited
        self.calls.append(Call(channel, subject, self.now_s, has_arrived))
        if not has_arrived:
            raise ConnectionRefusedError

    def arrivals_s(self, channel, *subjects):
        """Return when a channel delivered alerts with these subjects."""
        calls = [call for call in self.calls if call.channel == channel and call.has_arrived]
        return [call.at_s for call in calls if call.subject in subjects]


def random_site(seed, monkeypatch):
    rng = random.Random(seed)
    reply_s = rng.choice([0.001, 0.1, 0.6, 0.6, 1.3])
    jobs = [f"job-{number}" for number in range(rng.randint(1, 30))]
    channels = []
    for name in ["mail", "chat"][: rng.randint(1, 2)]:
        channels.append(Channel(name, rng.choice([0, 1, 3]), rng.choice([0, 0, 30, 300])))
    stops_s = sorted(rng.sample(range(rng.randint(5, 30), FAILING_S, 40), rng.randint(0, 3)))
    spread_s, interval_s = rng.choice([0, 10, 60]), rng.choice([5, 10, FAILING_S])
    failures = []
    for job in jobs:
        failures += [(at_s, job) for at_s in range(2 + rng.randint(0, spread_s), FAILING_S, interval_s)]
    monkeypatch.setattr("leaselib._util.randomness.SYSTEM.uniform", rng.uniform)
    return Site(monkeypatch, failures, channels, reply_s, stops_s)


def find_lost(site):
    for channel in site.channels:
        for job, failed_s in site.first_failure_s.items():
            if not any(at_s >= failed_s for at_s in site.arrivals_s(channel, f"{job} failed", SUMMARY)):
                yield f"lost: {channel.name} never reported {job}"


def find_starved(site):
    alert_s = TRIPS_PER_ALERT * site.reply_s + max(channel.call_s for channel in site.channels) + 1
    if site.calls and site.calls[0].at_s > min(site.first_failure_s.values()) + 2 * alert_s:
        yield f"starved: the first call came at {site.calls[0].at_s:.0f} s"

    round_s = min(len(site.jobs), 11) * len(site.channels) * alert_s
    restarts_s = len(site.stops_s) * (STOP_TIMEOUT_S + RESERVATION_S + round_s)
    for channel in site.channels:
        retries_s = 2 * channel.repaired_s + 60 + round_s if channel.repaired_s else 0
        for job, failed_s in site.first_failure_s.items():
            arrivals_s = site.arrivals_s(channel, f"{job} failed", SUMMARY)
            if arrivals_s and arrivals_s[0] > failed_s + 2 * round_s + retries_s + restarts_s:
                yield f"starved: {channel.name} reported {job} at {arrivals_s[0]:.0f} s"


def find_repeated(site):
    """Each stop may repeat an alert, because it may have to send it without the store."""
    for channel, subject in sorted({(call.channel, call.subject) for call in site.calls}):
        count = sum(at_s < HOUR_S for at_s in site.arrivals_s(channel, subject))
        if count > 1 + len(site.stops_s):
            yield f"repeated: {channel.name} sent {subject!r} {count} times in an hour"


@pytest.mark.parametrize("seed", slow_except(range(60), *range(8)))
def test_each_channel_reports_each_failing_job_in_time(seed, monkeypatch, caplog):
    caplog.set_level(logging.CRITICAL, "leaselib")
    site = random_site(seed, monkeypatch)
    for stop_s in [*site.stops_s, 3 * HOUR_S]:
        site.run_process(stop_s)
    assert len(site.first_failure_s) == len(site.jobs)
    problems = [*find_lost(site), *find_starved(site), *find_repeated(site)]
    assert not problems, f"{problems[0]} ({site})"


@pytest.mark.parametrize("stop_s", slow_except(range(8, 48, 2), 10, 16, 24))
@pytest.mark.parametrize("reply_s", slow_except([1.3, 3, 4], 3))
@pytest.mark.parametrize("call_s", slow_except([1, 3], 3))
def test_stop_on_a_slow_store_does_not_spend_its_time_on_saved_alerts(stop_s, reply_s, call_s, monkeypatch):
    failures = [(2, "report"), (2, "backup"), (2, "cleanup"), (stop_s, "billing")]
    site = Site(monkeypatch, failures, [Channel("mail", call_s, 0)], reply_s, [stop_s], stop_timeout_s=10)
    site.run_process(stop_s)
    site.run_process(HOUR_S)
    assert len(site.first_failure_s) == len(failures)
    assert not [*find_lost(site), *find_repeated(site)]
