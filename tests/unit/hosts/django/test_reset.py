"""Unusual ways to wrap a connection. `integration/frameworks/test_django_state.py` has the usual ones, in Django."""

import threading
from functools import partial

import pytest

from leaselib._system.hosts.django import reset
from leaselib._system.hosts.django.reset import initialize_again, watch_new_connections
from tests.support.hosts.fake_hosts import in_thread


class Connection:
    tenant = "public"

    def __init__(self, settings, alias):
        self.settings_dict, self.alias, self.execute_wrappers = settings, alias, []

    def connect(self, *wrappers, **attributes):
        """Connect, and let the receivers of `connection_created` install these wrappers and attributes."""
        self.execute_wrappers.extend(wrappers)
        vars(self).update(attributes)

    def cursor(self):
        pass


class Connections:
    def create_connection(self, alias):
        return Connection({}, alias)


def trace():
    pass


def count():
    pass


@pytest.fixture
def connections(monkeypatch):
    monkeypatch.setattr(reset, "_this_thread", threading.local())
    connections = Connections()
    watch_new_connections(connections)
    return connections


def test_partial_wrappers_are_told_apart_by_their_functions(connections):
    connection = connections.create_connection("default")
    connection.connect(partial(trace), partial(count))
    initialize_again(connection)
    connection.connect(partial(count))
    assert [wrapper.func for wrapper in connection.execute_wrappers] == [trace, count]


def test_reconnect_within_a_call_does_not_repeat_a_wrapper(connections):
    connection = connections.create_connection("default")
    connection.connect(trace)
    connection.connect()
    assert connection.execute_wrappers == [trace]


def test_connections_of_the_applications_threads_are_left_alone(connections):
    assert vars(in_thread(connections.create_connection, "default")) == vars(Connection({}, "default"))


def test_package_that_wraps_our_hook_stays_in_place_and_its_connections_are_watched_once(connections):
    ours, created = connections.create_connection, []

    def create_and_record(alias):
        connection = ours(alias)
        created.append(dict(vars(connection)))
        return connection

    connections.create_connection = create_and_record
    in_thread(watch_new_connections, connections)
    connection = connections.create_connection("default")
    assert created == [vars(connection)]


def test_first_connect_passes_on_a_method_that_it_replaces_again_but_no_tenant(connections):
    connection = connections.create_connection("default")
    connection.cursor = count
    connection.connect(cursor=trace, tenant="customer")
    initialize_again(connection)
    connection.connect()
    assert (connection.cursor, connection.tenant) == (trace, "public")


def test_connect_may_remove_an_earlier_wrapper(connections):
    connection = connections.create_connection("default")
    connection.execute_wrappers.append(count)
    connection.connect(execute_wrappers=[trace])
    initialize_again(connection)
    connection.connect()
    assert connection.execute_wrappers == [trace]


def test_connection_that_was_not_watched_is_still_reset():
    connection = Connection({}, "default")
    connection.connect(trace, tenant="customer")
    initialize_again(connection)
    assert vars(connection) == vars(Connection({}, "default"))


@pytest.mark.parametrize("kind", ["execute wrapper", "method"])
def test_wrapper_returns_with_its_attributes_but_without_those_of_a_job(connections, kind):
    connection = connections.create_connection("default")
    connection.set_before = "customer"
    if kind == "method":
        connection.connect(cursor=count, queries=0)
    else:
        connection.connect(count, queries=0)
    connection.set_after = connection.queries = "customer"
    initialize_again(connection)
    connection.connect()
    assert connection.queries == 0
    assert "customer" not in vars(connection).values()


def test_attribute_of_the_first_connect_does_not_return_without_a_wrapper(connections):
    connection = connections.create_connection("default")
    connection.connect(trace, schema="customer")
    initialize_again(connection)
    connection.connect(trace)
    assert not hasattr(connection, "schema")
