"""Defaults and validation of job options."""

import os
from datetime import timedelta
from decimal import Decimal
from typing import Any

import pytest

from leaselib._jobs.config.options import JobOptionsDict, default_workers, job_options
from leaselib._util.validation import MAX_DURATION_MS, check_choice, check_int, duration_ms
from leaselib.errors import ConfigurationError, LeaselibError


def test_defaults():
    options = job_options({})
    assert (options.lease_ms, options.heartbeat_ms, options.max_attempts) == (30_000, 5_000, 3)
    assert (options.overlap, options.on_store_loss) == ("skip", "abort")
    assert (options.jitter_ms, options.catch_up_ms, options.max_late_ms) == (None, 300_000, 60_000)
    assert (options.history_size, options.max_runtime_ms, options.around) == (100, None, None)


@pytest.mark.parametrize(
    ("jitter", "gap_ms", "expected_ms"),
    [
        (None, 60_000, 1_000),
        (None, 5_000, 500),
        (None, 1, 0),
        (0, 60_000, 0),
        (8, 60_000, 8_000),
        (8, 5_000, 3_750),
    ],
)
def test_jitter_is_limited_by_the_gap_between_slots(jitter: float | None, gap_ms: int, expected_ms: int):
    options = job_options({} if jitter is None else {"jitter": jitter})
    assert options.jitter(gap_ms) == expected_ms


def test_jitter_is_limited_by_max_late():
    assert job_options({"jitter": 1, "max_late": 0.2}).jitter(60_000) == 100
    assert job_options({"max_late": 0.2}).jitter(60_000) == 100


@pytest.mark.parametrize(
    ("lease", "heartbeat", "margin_ms", "call_ms", "beat_ms"),
    [
        (30, 5, 5_000, 10_000, 5_000),
        (30, 14, 7_500, 10_000, 5_000),
        (300, 5, 5_000, 10_000, 5_000),
        (3, 0.5, 500, 1_000, 500),
        (0.06, 0.01, 10, 50, 50),
    ],
)
def test_margin_and_timeouts_follow_from_lease_and_heartbeat(
    lease: float, heartbeat: float, margin_ms: int, call_ms: int, beat_ms: int
):
    options = job_options({"lease": lease, "heartbeat": heartbeat})
    assert (options.margin_ms, options.call_timeout_ms, options.beat_timeout_ms) == (margin_ms, call_ms, beat_ms)


def test_runs_are_kept_for_the_latest_possible_claim():
    assert job_options({"max_late": 10, "catch_up": 20}).keep_ms == 20_000
    assert job_options({"max_late": 30, "catch_up": 20}).keep_ms == 30_000


@pytest.mark.parametrize(
    ("value", "ms"),
    [
        (1, 1_000),
        (0.25, 250),
        (0, 0),
        (1.0004, 1_000),
        (Decimal("1.5"), 1_500),
        (timedelta(minutes=1, microseconds=500), 60_000),
    ],
)
def test_duration_accepts_seconds_and_timedelta(value: Any, ms: int):
    assert duration_ms("lease", value, min_ms=0) == ms


@pytest.mark.parametrize("value", [True, "soon", None, b"1", 3j, [30], object()])
def test_non_duration_is_rejected_with_an_example(value: object):
    with pytest.raises(ConfigurationError, match=r"catch_up must be a number of seconds or a timedelta.*Example: "):
        duration_ms("catch_up", value, min_ms=0)


@pytest.mark.parametrize(
    "value",
    [-1, -0.001, float("nan"), float("inf"), float("-inf"), 10**400, -(10**400), 1e300, timedelta(-1), timedelta.max],
)
def test_out_of_range_duration_is_rejected_with_the_range(value: Any):
    with pytest.raises(ConfigurationError, match=r"max_late must be a number .*from 0 seconds to 100 years, got "):
        duration_ms("max_late", value, min_ms=0)


def generator():
    """A context manager function that lacks its decorator."""
    yield


def test_maximum_duration_is_100_years():
    assert duration_ms("lease", MAX_DURATION_MS / 1000, min_ms=0) == MAX_DURATION_MS
    with pytest.raises(ConfigurationError):
        duration_ms("lease", MAX_DURATION_MS / 1000 + 1, min_ms=0)


@pytest.mark.parametrize(
    ("given", "words"),
    [
        ({"lease": 0}, ["lease must be a number of seconds", "from 0.01 seconds", "got 0"]),
        ({"lease": 0.009}, ["lease must be a number of seconds", "from 0.01 seconds", "0.009"]),
        ({"heartbeat": 0}, ["heartbeat must be a number of seconds", "from 0.001 seconds", "got 0"]),
        ({"heartbeat": 15}, ["under half of lease", "heartbeat is 15 s and lease 30 s", "heartbeat=5", "leave it out"]),
        ({"lease": 8, "heartbeat": 5}, ["heartbeat is 5 s and lease 8 s", "heartbeat=1.333"]),
        ({"max_attempts": 0}, ["max_attempts must be a whole number of at least 1", "got 0"]),
        ({"max_attempts": 2.0}, ["max_attempts must be a whole number", "2.0"]),
        ({"max_attempts": True}, ["max_attempts must be a whole number", "True"]),
        ({"history_size": -1}, ["history_size must be a whole number of at least 0", "-1"]),
        ({"overlap": "queue"}, ["overlap must be 'skip' or 'allow'", "'queue'"]),
        ({"overlap": None}, ["overlap must be 'skip' or 'allow'", "None"]),
        ({"on_store_loss": "stop"}, ["on_store_loss must be 'abort' or 'continue'", "'stop'"]),
        ({"jitter": -1}, ["jitter must be", "from 0 seconds", "-1"]),
        ({"catch_up": "5mo"}, ["catch_up must be a number of seconds or a timedelta", "'5mo'"]),
        ({"max_late": -5}, ["max_late must be", "from 0 seconds", "-5"]),
        ({"max_runtime": 0}, ["max_runtime must be a number of seconds", "from 0.001 seconds", "got 0"]),
        ({"around": generator}, ["@contextlib.contextmanager"]),
        ({"around": [dict, generator]}, ["@contextlib.contextmanager"]),
        ({"around": "app"}, ["around must be a callable that returns a context manager", "without", "'app'"]),
        ({"retries": 3}, ["Unknown option 'retries'", "max_attempts", "recurring job enqueue a one-off"]),
        ({"colour": 3}, ["Unknown option 'colour'", "max_attempts", "heartbeat"]),
        ({"leese": 3}, ["Unknown option 'leese'", "Did you mean 'lease'?"]),
        ({"x" * 10**6: 3}, ["Unknown option 'xxx"]),
    ],
)
def test_invalid_option_is_rejected_with_advice(given: dict[str, Any], words: list[str]):
    with pytest.raises(ConfigurationError) as caught:
        job_options(given)
    assert [word for word in words if word not in str(caught.value)] == [], str(caught.value)
    assert len(str(caught.value)) < 400


def test_unknown_option_error_lists_all_options():
    with pytest.raises(ConfigurationError) as caught:
        job_options({"nope": 1})
    assert [name for name in JobOptionsDict.__annotations__ if name not in str(caught.value)] == []


@pytest.mark.parametrize(
    "given",
    [
        {"heartbeat": 14.999},
        {"max_runtime": None},
        {"jitter": None},
        {"around": None},
        {"around": dict},
        {"around": []},
        {"history_size": 0},
        {"catch_up": 0},
    ],
)
def test_boundary_values_are_accepted(given: dict[str, Any]):
    assert job_options(given).lease_ms == 30_000


def test_error_for_huge_value_is_short():
    for make in (
        lambda v: duration_ms("lease", v, min_ms=0),
        lambda v: check_int("n", v, minimum=0),
        lambda v: check_choice("overlap", v, ("skip",)),
    ):
        with pytest.raises(ConfigurationError) as caught:
            make("x" * 100_000)
        assert len(str(caught.value)) < 400


@pytest.mark.slow
def test_numpy_integer_becomes_an_int():
    """Stores serialize the value as JSON."""
    np = pytest.importorskip("numpy")
    assert type(job_options({"max_attempts": np.int64(5)}).max_attempts) is int
    for value in (np.float64(5), np.bool_(True), np.timedelta64(5, "s")):
        with pytest.raises(ConfigurationError, match="must be a whole number"):
            check_int("max_attempts", value, minimum=1)


def test_configuration_error_is_a_value_error():
    assert issubclass(ConfigurationError, (LeaselibError, ValueError))


@pytest.mark.parametrize(("cpus", "workers"), [(None, 5), (1, 5), (8, 12), (64, 32)])
def test_default_workers_depend_on_cpu_count(cpus: int | None, workers: int, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(os, "cpu_count", lambda: cpus)
    assert default_workers() == workers


def test_monitoring_gets_every_changed_option_except_code_and_secrets():
    shown = {"covers_missed": True, "run_on_start": True, "log_tail": 5, "max_attempts": 7}
    hidden = {"around": lambda: None, "ping": "https://monitor.invalid/secret"}
    assert job_options(shown | hidden).unusual() == shown
