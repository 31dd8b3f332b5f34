"""The names that `enqueue` generates, and those of users that resemble them."""

import random
import uuid
from datetime import UTC, datetime

import pytest

from leaselib import At, Scheduler
from leaselib._jobs.one_offs.generated_names import build, shorten, split, was_enqueued
from leaselib._leases.records import JobState

SOON = At(datetime(2100, 1, 1, tzinfo=UTC))


def counts_as_enqueued(scheduler, name):
    return was_enqueued(scheduler.store.job_states([name], 1)[name])


@pytest.mark.parametrize("seed", range(3))
def test_every_generated_name_is_recognized(seed):
    chance = random.Random(seed)
    for _ in range(500):
        handler = "".join(chance.choices("a0:é€", k=chance.randint(1, 200)))
        name = build(handler, chance.getrandbits(34), chance.randbytes(16).hex())
        assert len(name) == min(200, len(handler) + 33)
        assert ":".join(split(name)) == name
        assert shorten(name) == name[:-24]


def test_names_sort_in_the_order_of_the_calls_and_stay_distinct_when_shortened():
    scheduler = Scheduler("memory://")
    names = [shorten(scheduler.enqueue("mail")) for _ in range(300)]
    assert sorted(set(names)) == names


def test_enqueued_job_is_recognized_after_an_edit():
    scheduler = Scheduler("memory://")
    name = scheduler.enqueue("mail")
    scheduler.put_job(name, "mail", SOON)
    assert counts_as_enqueued(scheduler, name)


def test_users_name_of_the_same_form_does_not_count_as_enqueued():
    scheduler, chance = Scheduler("memory://"), random.Random(0)
    _, borrowed = split(scheduler.enqueue("export"))
    for token in [borrowed, f"{7:032}", *(chance.randbytes(16).hex() for _ in range(100))]:
        scheduler.put_job(f"mail:{token}", "mail", SOON)
        assert not counts_as_enqueued(scheduler, f"mail:{token}")


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        (f"mail:{'5e' * 16}", True),
        (f"receipt:{'5e' * 16}", False),
        *((f"mail:{uuid.UUID(int=7, version=version).hex}", False) for version in (1, 4, 5)),
        ("mail:019b73501c2a7d3e8f00112233445566", False),
        ("mail:7", False),
    ],
)
def test_job_of_release_1_1_is_judged_by_the_form_of_its_name(name, expected):
    assert was_enqueued(JobState(name, metadata={"handler": "mail", "version": "0123456789abcdef"})) is expected


@pytest.mark.parametrize("metadata", [{"handler": "mail"}, {"version": "1"}], ids=["no version", "no handler"])
def test_job_with_an_incomplete_record_does_not_count_as_enqueued(metadata):
    assert not was_enqueued(JobState(build("mail", 1, "5e" * 16), metadata=metadata))


@pytest.mark.parametrize("name", ["mail", "mail:7", "a" * 32, f"mail:{'a' * 33}", f"mail:{'A' * 32}"])
def test_other_name_is_not_shortened(name):
    assert shorten(name) == name
