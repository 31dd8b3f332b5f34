"""The error text of an exception group names its causes."""

import pytest

from leaselib._jobs.wording.exception_text import describe_error
from leaselib._leases.records import MAX_ERROR_BYTES
from leaselib._monitoring.failures import cause_key, error_line
from leaselib._util.masking import mask_secrets


class UnprintableError(Exception):
    def __str__(self):
        raise RuntimeError


def group(*members):
    return ExceptionGroup("unhandled errors in a TaskGroup", members)


def test_causes_follow_the_groups_own_text():
    error = group(OSError("down"), group(KeyError("id"), UnprintableError()), OSError("down"))
    assert describe_error(error) == (
        "ExceptionGroup: unhandled errors in a TaskGroup (3 sub-exceptions): "
        "OSError: down; KeyError: 'id'; UnprintableError: <str() failed>"
    )


def test_cause_is_found_at_any_depth():
    error = OSError("down")
    for _ in range(2_000):
        error = group(error)
    assert describe_error(error).endswith("(1 sub-exception): OSError: down")


def test_failures_are_grouped_by_their_causes_whatever_their_order_and_number():
    def key(*members):
        return cause_key("sync", describe_error(group(*members)))

    outages = [OSError(f"port {port} is down") for port in range(3)]
    assert key(*outages) == key(*outages[1:]) != key(KeyError("id"), KeyError("name"))
    assert key(KeyError("id"), *outages) == key(*outages[1:], KeyError("name")) != key(*outages)


@pytest.mark.parametrize("quote", ["'", '"'])
def test_failures_have_one_cause_if_their_line_is_cut_inside_a_quoted_url(quote):
    urls = [f"https://{customer}.test/{'orders/' * 20}" for customer in ("ann", "bernard")]
    first, second = (describe_error(group(OSError(f"Cannot reach {quote}{url}{quote}"))) for url in urls)
    assert cause_key("sync", first) == cause_key("sync", second)


@pytest.mark.parametrize("message", ["refused", "refused\nby the bank", "refused " * 1_000, "x" * 10_000], ids=len)
def test_many_or_long_causes_do_not_hide_a_rare_one(message):
    text = describe_error(group(*(ConnectionError(f"{message} {number}") for number in range(500)), KeyError("id")))
    assert "ConnectionError" in error_line(text)
    assert "KeyError: 'id'" in error_line(text)
    assert len(text.encode()) < MAX_ERROR_BYTES


def test_text_has_what_its_first_line_leaves_out():
    text = describe_error(group(OSError("status 404"), OSError("status 503\nTry again later")))
    assert text.splitlines()[1:] == ["OSError: status 404", "OSError: status 503", "Try again later"]


def test_only_cause_appears_once():
    assert describe_error(group(OSError("down\nTry again"))).endswith("(1 sub-exception): OSError: down\nTry again")


@pytest.mark.parametrize("value", ["'hunter2 and more'", '"hunter2 and more"'])
def test_alert_masks_quoted_passwords_that_were_cut(value):
    for padding in range(450, 500):
        message = f"{'.' * padding} password={value}"
        assert "hunter2" not in mask_secrets(describe_error(group(OSError(message), ValueError(message))))


@pytest.mark.parametrize("quote", ["'", '"'])
def test_password_without_a_closing_quote_is_masked_to_the_end_of_its_line(quote):
    assert mask_secrets(f"password={quote}hunter2 and ...\nKeyError: 'id'") == "password=***\nKeyError: 'id'"


def test_cut_leaves_no_password_that_an_alert_cannot_mask():
    for padding in range(600):
        text = describe_error(group(OSError(f"{'.' * padding} redis://app:hunter2@db/0")))
        assert ":h" not in mask_secrets(text)


@pytest.mark.parametrize("members", [lambda self: 1 / 0, lambda self: [self], lambda self: None])
def test_group_with_broken_members_keeps_its_own_text(members):
    broken_class = type("Broken", (BaseExceptionGroup,), {"exceptions": property(members, lambda *_: None)})
    assert describe_error(broken_class("tasks", [OSError()])) == "Broken: tasks (1 sub-exception)"


def test_other_exception_with_members_is_not_a_group():
    error = ValueError("invalid form")
    error.exceptions = [KeyError("id")]
    assert describe_error(error) == "ValueError: invalid form"
