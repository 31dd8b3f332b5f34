"""PostgreSQL ends the transactions of a host that has vanished. That takes 30 seconds, so the cases run together."""

import itertools
import socket
from contextlib import closing

import psycopg
import pytest

from leaselib import Every, Scheduler
from tests.support.servers.postgres_servers import pgbouncer
from tests.support.stores.claims import due, win
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.slow]

DETECTION_S = 30
SLACK_S = 10
LARGE_RESULT = "SELECT repeat('x', 10000) FROM generate_series(1, 5000)"
POOLER_SETTINGS = "tcp_keepidle = 15\ntcp_keepintvl = 5\ntcp_keepcnt = 3\ntcp_user_timeout = 30000\n"


@pytest.fixture
def open_transactions(postgres, enter):
    """A function that returns the jobs whose transactions are still open."""
    admin = enter(postgres.admin())
    query = "SELECT application_name FROM pg_stat_activity WHERE xact_start IS NOT NULL AND application_name ~ '^job'"
    return lambda: {name for (name,) in admin.execute(query)}


@pytest.fixture
def lock(postgres, connect, enter):
    """A function that locks a new job in a transaction, and returns the connection."""
    store = connect(postgres.url())
    scheduler = Scheduler(store)
    scheduler.handler("work")(lambda: None)

    def lock(job, method="confirm", server=postgres):
        connection = enter(closing(psycopg.connect(server.url(), application_name=job)))
        if method == "put_job":
            scheduler.put_job(job, "work", Every(60), connection=connection)
        else:
            run = win(store, due(store), job)
            assert getattr(store, method)(connection, job, run.slot, run.token)
        return connection

    return lock


def test_locks_of_a_vanished_host_are_released(network, postgres, enter, lock, open_transactions):
    servers = [postgres, enter(pgbouncer(postgres, pool=10, settings=POOLER_SETTINGS))]
    statements = [None, b"SELECT pg_sleep(1)"]
    if int(postgres.sql("SHOW server_version_num")[0][0]) >= 140000:
        statements.append(b"SELECT pg_sleep(600)")
    cases = list(itertools.product(servers, ["confirm", "finish_in_transaction", "put_job"], statements))
    for number, (server, method, statement) in enumerate(cases):
        connection = lock(f"job{number}", method, server)
        if statement:
            connection.pgconn.send_query(statement)
        with socket.fromfd(connection.fileno(), socket.AF_INET, socket.SOCK_STREAM) as sock:
            network.cut_port(sock.getsockname()[1])
    assert len(open_transactions()) == len(cases)
    until(lambda: not open_transactions(), "the transactions to end", DETECTION_S + SLACK_S)


def test_only_a_reader_that_stalls_within_a_result_is_taken_for_vanished(enter, lock, open_transactions):
    cursor = enter(lock("job-cursor").cursor("pages"))
    cursor.execute(LARGE_RESULT).fetchone()
    exempt = lock("job-exempt")
    exempt.execute("SET LOCAL tcp_user_timeout = 0")
    rows = exempt.cursor().stream(LARGE_RESULT)
    next(rows)
    lock("job-stalled").pgconn.send_query(LARGE_RESULT.encode())

    until(lambda: "job-stalled" not in open_transactions(), "the timeout", DETECTION_S + SLACK_S)
    assert sum(1 for _ in rows) == sum(1 for _ in cursor) == 4999
