"""The estimate of the store's clock."""

import pytest

from leaselib._core.io.store_clock import StoreClock


def test_time_is_unknown_before_the_first_sample():
    clock = StoreClock()
    assert (clock.store_ms(5), clock.offset_ms) == (None, None)


def test_sample_refers_to_the_middle_of_the_round_trip():
    clock = StoreClock()
    assert clock.add_sample(1_000, 1_100, 500_000) == 0
    assert clock.store_ms(1_050) == 500_000


def test_fastest_sample_is_used_until_it_ages():
    clock = StoreClock()
    clock.add_sample(1_000, 1_010, 500_005)
    clock.add_sample(2_000, 2_400, 501_000)  # the middle is 195 ms off, and its error bound is 201 ms
    assert clock.store_ms(1_005) == 500_005
    clock.add_sample(400_000, 400_100, 899_100)
    assert clock.store_ms(400_050) == 899_100


@pytest.mark.parametrize("step_ms", [-3_600_000, -300, 300, 3_600_000])
def test_clock_step_is_adopted_immediately(step_ms: int):
    clock = StoreClock()
    for n in range(20):
        clock.add_sample(n * 1_000, n * 1_000 + 10, n * 1_000 + 5)
    assert clock.add_sample(30_000, 30_010, 30_005 + step_ms) == step_ms
    assert clock.store_ms(31_000) == 31_000 + step_ms


@pytest.mark.parametrize(("idle_ms", "off_ms"), [(1_000, 100), (600_000, 240)])
@pytest.mark.parametrize("sign", [-1, 1])
def test_latency_and_drift_are_not_mistaken_for_a_step(idle_ms: int, off_ms: int, sign: int):
    """Clocks drift apart by less than 500 ppm."""
    clock = StoreClock()
    clock.add_sample(0, 10, 5)
    assert clock.add_sample(idle_ms, idle_ms + 10, idle_ms + 5 + sign * off_ms) == 0
