"""Which addresses a store uses while DNS is slow or failing."""

import queue

import pytest

from leaselib.stores._connection import Deadline
from leaselib.stores._resolver import Resolver


@pytest.fixture
def answers():
    return queue.SimpleQueue()


@pytest.fixture
def resolver(answers):
    """A resolver that has looked up its host once. Each further lookup waits for the next of `answers`."""

    def look_up():
        answer = answers.get(timeout=30)
        if isinstance(answer, Exception):
            raise answer
        return answer

    resolver = Resolver(look_up)
    answers.put(["a", "b", "c"])
    assert resolver.resolve(Deadline(60)) == ["a", "b", "c"]
    return resolver


@pytest.mark.parametrize(("late_answer", "expected"), [(["d"], ["d"]), (OSError("no reply"), ["a", "b", "c"])])
def test_known_addresses_are_used_until_a_slow_lookup_finds_others(resolver, answers, late_answer, expected):
    assert resolver.resolve(Deadline(0)) == ["a", "b", "c"]
    answers.put(late_answer)
    assert resolver.resolve(Deadline(60)) == expected


def test_removed_name_is_reported(resolver, answers):
    answers.put(OSError("no such name"))
    with pytest.raises(OSError, match="no such name"):
        resolver.resolve(Deadline(60))


def test_latest_failure_is_tried_last(resolver, answers):
    for address in "aba":
        resolver.mark_failed(address)
    answers.put(["a", "b", "c"])
    assert resolver.resolve(Deadline(60)) == ["c", "b", "a"]


def test_failure_is_forgotten_while_an_address_is_not_in_use(resolver, answers):
    resolver.mark_failed("a")
    answers.put(["b", "c"])
    resolver.resolve(Deadline(60))
    resolver.mark_failed("b")
    answers.put(["a", "b", "c"])
    assert resolver.resolve(Deadline(60)) == ["a", "c", "b"]
