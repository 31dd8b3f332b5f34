"""What a user writes and sees of a handler's `concurrency` and `rate`."""

import json
import threading
from datetime import timedelta
from random import Random

import pytest

from leaselib import At, ConfigurationError, Scheduler
from leaselib._jobs.config.rates import start_gap_ms
from leaselib.cli import run_command
from leaselib.stores import RunRefusedError
from leaselib.testing import Simulation
from tests.support.operators.dashboard import fetch
from tests.support.operators.dashboards import dashboard
from tests.support.waiting import until


@pytest.mark.parametrize(
    ("rate", "count", "period_s"),
    [
        ("14/s", 14, 1),
        ("100/min", 100, 60),
        ("1000/hour", 1000, 3600),
        ("10/m", 10, 60),
        ("10/h", 10, 3600),
        ("0.5/s", 0.5, 1),
        ("50/10s", 50, 10),
        (" 1,000 / Day\n", 1000, 86400),
        ("14\xa0per second", 14, 1),
        ("3 per 5 minutes", 3, 300),
        ("0.125/s", 0.125, 1),
        ("0,125/s", 0.125, 1),
        ("1,5/s", 1.5, 1),
        ("1_000/h", 1000, 3600),
        ("1,000,000/w", 1e6, 604800),
        (f"{14 * 0.8}/s", 14 * 0.8, 1),
        (f"{9 / 8}/s", 9 / 8, 1),
        (f"{1 / 86400}/s", 1 / 86400, 1),
        ("1/1.5s", 1, 1.5),
        ("5/1h30min", 5, 5400),
        (f"5/{timedelta(minutes=2)}", 5, 120),
    ],
)
def test_rate_is_read_as_people_type_it(rate, count, period_s):
    assert period_s * 1000 < start_gap_ms(rate) * count <= period_s * 1100


@pytest.mark.parametrize(
    "rate",
    [
        14,
        0,
        True,
        "",
        "14",
        "0/s",
        "-1/s",
        "/s",
        "14/",
        "nan/s",
        "1/ms",
        "1/0s",
        "9" * 10**6,
    ],
    ids=lambda rate: repr(rate)[:20],
)
def test_other_rates_are_refused_with_examples(rate):
    with pytest.raises(ConfigurationError, match="Example: rate='14/s'"):
        Scheduler("memory://").handler(rate=rate)


@pytest.mark.parametrize(
    ("rate", "cause"),
    [
        ("1.000/h", "write 1000 or 1."),
        ("2.500/h", "write 2500 or 2.5."),
        ("10/M", "minutes or months"),
        ("1000/month", "use days or weeks"),
        ("10/fortnight", "'fortnight' is unknown"),
        ("1e999/s", "1,000,000,000 starts"),
        ("1e-300/s", "100 years"),
    ],
)
def test_rate_that_seems_valid_is_refused_with_the_cause(rate, cause):
    with pytest.raises(ConfigurationError, match=cause):
        Scheduler("memory://").handler(rate=rate)


def test_any_text_gives_a_positive_gap_or_the_same_error():
    random, gaps = Random(1), []
    for _ in range(5_000):
        text = "".join(
            random.choices(["1", "0", "14", ",", ".", "/", "/", " ", "per", "s", "m", "hour", "_", "٣"], k=4)
        )
        try:
            gaps.append(start_gap_ms(text))
        except ConfigurationError as error:
            assert "rate must be" in str(error)  # noqa: PT017
    assert min(gaps) > 0


@pytest.mark.parametrize("concurrency", [0, -1, True, 1.5, "two"])
def test_concurrency_is_a_positive_int(concurrency):
    with pytest.raises(ConfigurationError, match="concurrency"):
        Scheduler("memory://").handler(concurrency=concurrency)


def test_limit_in_the_wrong_place_or_with_celerys_name_gets_advice():
    scheduler = Scheduler("memory://")
    with pytest.raises(ConfigurationError, match=r"handler\(rate='10/m'\)"):
        scheduler.handler(rate_limit="10/m")
    with pytest.raises(ConfigurationError, match="Only a handler"):
        scheduler.every(minutes=1, concurrency=1)(lambda: None)


class Site:
    def __init__(self, rate):
        self.scheduler, self.calls, self.alerts = Scheduler("memory://"), [], []
        self.scheduler.on_problem(lambda subject, text: self.alerts.append(text))
        self.scheduler.handler("mail", rate=rate)(self.mail)

    def mail(self, ctx, fails=False):
        self.calls.append(ctx.job)
        if fails and self.calls.count(ctx.job) == 1:
            raise OSError("refused")

    def enqueue(self, count=1, **kwargs):
        return [self.scheduler.enqueue("mail", kwargs=kwargs) for _ in range(count)]


def test_backlog_that_drains_is_not_overdue():
    site = Site("1/min")
    with Simulation(site.scheduler) as simulation:
        *_, last = site.enqueue(22)
        simulation.advance(minutes=20)
        assert (site.scheduler.view(last).overdue, site.alerts, len(site.calls)) == (None, [], 20)


def test_backlog_that_only_grows_is_reported_even_across_deploys():
    site = Site("1/min")
    with Simulation(site.scheduler) as simulation:
        for minute in range(19):
            site.enqueue(2)
            simulation.advance(minutes=1)
            if minute % 7 == 6:
                simulation.kill()
                simulation.start()
        assert "does not drain under its limit of 1/min" in " ".join(site.alerts)


def test_backlog_that_grows_in_batches_is_reported():
    site = Site("1/5min")
    with Simulation(site.scheduler) as simulation:
        for _ in range(5):
            site.enqueue(4)
            simulation.advance(minutes=11)
        assert "does not drain" in " ".join(site.alerts)


@pytest.mark.slow
@pytest.mark.parametrize(("rate", "jobs_a_minute"), [("1/min", 3), ("1/12min", 1)])
def test_backlog_is_overdue_only_until_it_falls(rate, jobs_a_minute):
    site = Site(rate)
    with Simulation(site.scheduler) as simulation:
        for _ in range(22):
            *_, last = site.enqueue(jobs_a_minute)
            simulation.advance(minutes=1)
        simulation.advance(minutes=2)
        assert "does not drain" in site.scheduler.view(last).overdue_cause
        simulation.advance(minutes=13)
        for _ in range(4):
            simulation.advance(minutes=5)
            job = site.scheduler.view(last)
            assert (job.last, job.overdue) == (None, None)


def test_eager_simulation_does_not_wait_for_the_rate():
    site = Site("1/hour")
    with Simulation(site.scheduler, eager=True):
        assert site.enqueue(3) == site.calls


def test_job_that_cannot_run_is_overdue_despite_a_backlog():
    site = Site("1/min")
    with Simulation(site.scheduler, raise_errors=False) as simulation:
        site.scheduler.store.put_job("odd", "mail", At(simulation.now), kwargs={"unknown": 1})
        site.enqueue(10)
        simulation.advance(minutes=4)
        assert site.scheduler.view("odd").overdue is not None


def test_rerun_stays_queued_until_the_rate_allows_it():
    site = Site("1/5min")
    with Simulation(site.scheduler, raise_errors=False) as simulation:
        (job,) = site.enqueue(fails=True)
        simulation.advance(seconds=5)
        with pytest.raises(RunRefusedError, match="is queued") as refusal:
            site.scheduler.store.rerun(job, wait=0.2)
        assert (refusal.value.outcome, site.calls) == ("queued", [job])
        simulation.advance(timedelta(minutes=5))
        assert (site.calls, site.scheduler.view(job).state) == ([job, job], "success")
        with pytest.raises(RunRefusedError, match="Its handler has reached its limit of 1/5min"):
            site.scheduler.store.rerun(job, site.scheduler.view(job).last.slot, wait=0.2)


def test_refusals_of_a_job_that_waits_for_the_rate_name_the_limit():
    site = Site("1/5min")
    with Simulation(site.scheduler, raise_errors=False) as simulation:
        (failed,) = site.enqueue(fails=True)
        simulation.advance(seconds=5)
        (waiting,) = site.enqueue()
        with pytest.raises(RunRefusedError, match="limit of its handler"):
            site.scheduler.store.run_now(waiting, wait=0.2)
        for message in (r"is queued.* limit", r"is already queued.* limit"):
            with pytest.raises(RunRefusedError, match=message):
                site.scheduler.store.rerun(failed, wait=0.2)


def test_two_schedulers_share_the_limits_and_screens_show_them(store, capsys, tmp_path):
    lock, may_end, running, peaks = threading.Lock(), threading.Event(), set(), []

    def mail(ctx):
        with lock:
            running.add(ctx.job)
            peaks.append(len(running))
        may_end.wait(30)
        running.remove(ctx.job)

    def command(*words):
        return run_command(list(words), "memory://", store)

    def handlers():
        assert command("handlers", "--json") == 0
        return json.loads(capsys.readouterr().out)["handlers"]

    with Scheduler(store) as first, Scheduler(store) as second:
        try:
            for scheduler in (first, second):
                scheduler.handler(concurrency=2, rate="50/s", jitter=0)(mail)
                for _ in range(3):
                    scheduler.enqueue("mail")
            until(lambda: len(running) == 2 and [one["waits_for_limit"] for one in handlers()] == [True])
            assert [(one["concurrency"], one["rate"]) for one in handlers()] == [(2, "50/s")]
            command("handlers")
            command("status")
            text = " ".join(capsys.readouterr().out.split())
            assert "jobs wait for its limit of 2 at a time and 50/s" in text
            assert "handler mail to 2 at a time and 50/s" in text
            page = fetch(dashboard(store), "/handlers").text
            assert ("waiting for its limit" in page, "2 at a time and 50/s" in page) == (True, True)
            assert command("export", "--output", f"{tmp_path}/export") == 0
            assert "turn:" not in (tmp_path / "export").read_text()
        finally:
            may_end.set()
        until(lambda: len(peaks) == 6)
    assert max(peaks) == 2
