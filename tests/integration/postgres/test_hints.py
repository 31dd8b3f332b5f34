"""Hints leave no LISTEN on a pooler, take no scarce connection, and never hold up the notification queue."""

import logging
import subprocess
import sys
from contextlib import closing

import psycopg
import pytest

from leaselib import PostgresStore, StoreError
from leaselib._leases.formats.hints import Hint, decode_hints
from leaselib.stores import _hints
from leaselib.stores._connection import Deadline
from leaselib.stores.postgres._session import Session
from tests.support.schedulers.hints import dedicated_worker, enqueue_in_request, web_process
from tests.support.servers.postgres_servers import pgbouncer
from tests.support.servers.proxy import Proxy
from tests.support.waiting import until

LISTENERS = "SELECT count(*) FROM pg_stat_activity WHERE query LIKE 'LISTEN%'"


@pytest.mark.slow
def test_worker_behind_pgbouncer_polls_and_leaves_no_listen(server, caplog):
    caplog.set_level(logging.INFO, "leaselib")
    with pgbouncer(server) as bouncer, web_process(bouncer.url()) as web:
        with dedicated_worker(bouncer.url()) as worker:
            until(lambda: "is a connection pooler" in caplog.text)
            name = enqueue_in_request(web)
            until(lambda: worker.ran == [name])
        with dedicated_worker(server.url()) as worker:
            worker.assert_prompt(web)


@pytest.mark.slow
def test_listener_refuses_a_pooler(server, make_store):
    with pgbouncer(server) as bouncer, closing(make_store(bouncer.url())._open_hint_listener()) as listener:
        with pytest.raises(StoreError, match="is a connection pooler"):
            listener.subscribe(10)
        assert listener._session.query("SELECT pg_listening_channels()", Deadline(10)) == []


@pytest.mark.parametrize(("limit", "listens"), [(3, False), (4, True)])
def test_listener_leaves_the_connections_that_an_instance_needs(server, role, limit, listens):
    server.sql(f"ALTER ROLE {role} CONNECTION LIMIT {limit}")
    with closing(PostgresStore(server.url(role), max_connections=1)._open_hint_listener()) as listener:
        if listens:
            listener.subscribe(10)
            assert listener.receive(0) is None
        else:
            with pytest.raises(StoreError, match="too few free connections"):
                listener.subscribe(10)


@pytest.mark.slow
def test_sender_ends_a_frozen_listener_that_holds_up_the_queue(server, admin, monkeypatch):
    monkeypatch.setattr(_hints, "MIN_REPLY_MS", 60_000)
    with web_process(server.url()) as web, closing(web.store._open_hint_listener()) as listener:
        listener.subscribe(10)

        def has_ended():
            for _ in range(100):
                web.store._send_hints([Hint("mail", "x" * 7_000, 0).encode()])
                web.store.ping()
            return admin.execute(LISTENERS).fetchone() == (0,)

        assert admin.execute(LISTENERS).fetchone() == (1,)
        until(has_ended)
        assert admin.execute("SELECT pg_notification_queue_usage()").fetchone() == (0,)


def test_namespaces_have_their_own_hints(server):
    with (
        web_process(server.url()) as web,
        web_process(server.url(namespace="other")) as other,
        closing(web.store._open_hint_listener()) as listener,
    ):
        listener.subscribe(10)
        enqueue_in_request(other)
        other.store.ping()
        name = enqueue_in_request(web)
        assert name.encode() in until(lambda: listener.receive(1))


def test_web_process_with_an_old_libpq_keeps_its_connection(server, monkeypatch):
    def send_statement(*_):
        raise psycopg.NotSupportedError("PQenterPipelineMode requires libpq from PostgreSQL 14.0 on the client")

    monkeypatch.setattr(psycopg.capabilities, "has_pipeline", lambda: False)
    monkeypatch.setattr(Session, "send_statement", send_statement)
    with Proxy(("127.0.0.1", server.port)) as proxy:
        with web_process(server.url().replace(f":{server.port}", f":{proxy.port}")) as web:
            name = enqueue_in_request(web)
            for _ in range(5):
                assert web.view(name).name == name
        assert proxy.accepted == 1


DJANGO_SITE = """
import sys
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.db import transaction

database = {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres", "USER": "postgres", "HOST": "127.0.0.1"}
settings.configure(
    ALLOWED_HOSTS=["testserver"],
    DATABASES={"default": {**database, "PORT": sys.argv[1], "ATOMIC_REQUESTS": True}},
    INSTALLED_APPS=["leaselib.integrations.django"],
    LEASELIB={"DATABASE": "default", "START": False},
    ROOT_URLCONF=__name__,
    TASKS={"default": {"BACKEND": "leaselib.integrations.django.backend.TaskBackend"}},
)
application = get_wsgi_application()
from wsgiref.util import setup_testing_defaults
from django.http import HttpResponse
from django.tasks import task
from django.urls import path
from leaselib.integrations.django import scheduler

@task
def mail(): ...

def view(request, status):
    mail.enqueue()
    transaction.set_rollback(status == 400)
    return HttpResponse(status=status)

urlpatterns = [path("<int:status>", view)]
for status in (400, 200):
    environ = {"PATH_INFO": f"/{status}", "HTTP_HOST": "testserver"}
    setup_testing_defaults(environ)
    application(environ, lambda *_: None).close()
print(*(job.name for job in scheduler.find_jobs()))
"""


@pytest.mark.slow
def test_django_task_that_is_a_last_write_gets_a_hint_unless_it_is_rolled_back(server, store):
    with closing(store._open_hint_listener()) as listener:
        listener.subscribe(10)
        (name,) = subprocess.check_output([sys.executable, "-c", DJANGO_SITE, str(server.port)], text=True).split()
        assert [hint.job for hint in decode_hints(listener.receive(10))] == [name]
