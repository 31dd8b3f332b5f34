"""Recognition of Django's commands, tests and request handlers, also if Django renames what leaselib looks for."""

import sys

import pytest

from leaselib import ConfigurationError
from leaselib._system.hosts.django.commands import is_django_test, serves_requests
from leaselib._system.process import starting
from tests.support.hosts.fake_hosts import call_through, class_of

COMMAND = "django.core.management:execute"


@pytest.mark.parametrize(("command", "is_left"), [("migrate", True), ("runworker", False), ("devserver", False)])
def test_only_a_command_that_is_named_like_a_server_starts_jobs_while_it_loads(command, is_left):
    assert call_through(f"{COMMAND} django:setup", starting.is_left_to_command, subcommand=command) is is_left


@pytest.mark.parametrize(("stack", "is_test"), [(COMMAND, True), ("shop:main", False)])
def test_argument_test_counts_only_in_a_management_command(fake_host, stack, is_test):
    fake_host.unload("django.test.utils")
    fake_host.set_command("manage.py test")
    assert call_through(stack, is_django_test) is is_test


@pytest.mark.parametrize(
    ("utils", "is_known"),
    [
        ({}, True),
        ({"_TestState": object, "teardown_test_environment": lambda state: state.saved_data}, True),
        ({"Renamed": object, "teardown_test_environment": lambda state: state.saved_data}, False),
        ({"_TestState": object, "teardown_test_environment": lambda state: state.renamed}, False),
    ],
)
def test_outbox_is_an_error_only_if_tests_cannot_be_detected(fake_host, utils, is_known):
    fake_host.load("django", __version__="9.0")
    fake_host.load("django.core.mail", outbox=[])
    fake_host.load("django.test.utils", **utils)
    if is_known:
        assert not is_django_test()
    else:
        with pytest.raises(ConfigurationError, match=r"cannot detect tests in Django 9\.0"):
            is_django_test()


@pytest.mark.parametrize(
    ("sender", "serves"),
    [
        (class_of("shop", class_of("django.core.handlers.renamed")), True),
        (class_of("django.test.client", class_of("django.core.handlers.base")), False),
        (class_of("shop"), False),
    ],
)
def test_package_of_the_sender_decides_if_the_handlers_have_moved(monkeypatch, sender, serves):
    monkeypatch.setitem(sys.modules, "django.core.handlers.wsgi", None)
    assert serves_requests(sender) is serves
