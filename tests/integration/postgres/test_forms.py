"""A dashboard form acts once, although its submissions cannot see each other's uncommitted markers."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from leaselib import Every
from leaselib.dashboard import dashboard
from tests.support.operators.dashboard import allow_all, fetch, hidden_fields
from tests.support.servers.postgres_servers import pgbouncer
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.slow]

# While the test holds lock 1, a submission waits between its search for the marker and its insert.
HOLD_INSERTS = (
    """
    CREATE FUNCTION leaselib.hold() RETURNS trigger LANGUAGE plpgsql SET lock_timeout = 0
    AS 'BEGIN PERFORM pg_advisory_xact_lock(1); RETURN NEW; END'
    """,
    "CREATE TRIGGER hold BEFORE INSERT ON leaselib.board FOR EACH ROW EXECUTE FUNCTION leaselib.hold()",
)
# A sequence is not rolled back, so only the first insert fails. Triggers fire in the order of their names.
CANCEL_FIRST_INSERT = (
    "CREATE SEQUENCE leaselib.inserts",
    """
    CREATE FUNCTION leaselib.cancel_first() RETURNS trigger LANGUAGE plpgsql
    AS 'BEGIN IF nextval(''leaselib.inserts'') = 1 THEN RAISE query_canceled; END IF; RETURN NEW; END'
    """,
    "CREATE TRIGGER cancel BEFORE INSERT ON leaselib.board FOR EACH ROW EXECUTE FUNCTION leaselib.cancel_first()",
)
WAITING = "SELECT count(*) FROM pg_locks WHERE NOT granted"


def grant_store(server, role):
    server.sql(
        f"GRANT USAGE ON SCHEMA leaselib TO {role}",
        f"GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA leaselib TO {role}",
        f"GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA leaselib TO {role}",
    )


def result_of(response):
    return response.headers["Location"].rpartition("=")[2]


@pytest.fixture
def revoked_locks(server):
    server.sql("REVOKE EXECUTE ON FUNCTION pg_advisory_xact_lock(bigint) FROM PUBLIC")
    yield
    server.sql("GRANT EXECUTE ON FUNCTION pg_advisory_xact_lock(bigint) TO PUBLIC")


@pytest.fixture(params=["direct", "pgbouncer", "restricted role"])
def url(request, server, store, role):
    with ExitStack() as stack:
        if request.param == "pgbouncer":
            yield stack.enter_context(pgbouncer(server, pool=2)).url()
        elif request.param == "restricted role":
            grant_store(server, role)
            server.sql(f"ALTER ROLE {role} SET default_transaction_isolation = serializable")
            yield server.url(role)
        else:
            yield server.url()


def test_simultaneous_submissions_act_once(server, admin, store, url, make_store):
    store.put_job("sync", "sync", Every(3600))
    apps = [dashboard(make_store(url), authorize=allow_all) for _ in range(2)]
    form = hidden_fields(fetch(apps[0], "/job?name=sync").body, "pause")
    server.sql(*HOLD_INSERTS)

    with ThreadPoolExecutor(len(apps)) as pool, admin.transaction():
        admin.execute("SELECT pg_advisory_xact_lock(1)")
        submissions = [pool.submit(fetch, app, "/act", form) for app in apps]
        until(lambda: server.sql(WAITING) == [(2,)], "both submissions to wait")

    results = [result_of(submission.result()) for submission in submissions]
    assert sorted(results) == ["pause", "repeated"]
    assert server.sql("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'") == [(0,)]


def test_submission_that_is_sent_again_still_makes_another_wait(server, admin, store, make_store):
    store.put_job("sync", "sync", Every(3600))
    apps = [dashboard(make_store(server.url()), authorize=allow_all) for _ in range(2)]
    form = hidden_fields(fetch(apps[0], "/job?name=sync").body, "pause")
    server.sql(*CANCEL_FIRST_INSERT, *HOLD_INSERTS)

    with ThreadPoolExecutor(len(apps)) as pool, admin.transaction():
        admin.execute("SELECT pg_advisory_xact_lock(1)")
        resent = pool.submit(fetch, apps[0], "/act", form)
        until(lambda: server.sql(WAITING) == [(1,)], "the first submission to be sent again")
        second = pool.submit(fetch, apps[1], "/act", form)
        until(lambda: server.sql(WAITING) == [(2,)], "both submissions to wait")

    assert (result_of(resent.result()), result_of(second.result())) == ("pause", "repeated")


@pytest.mark.usefixtures("revoked_locks")
def test_form_acts_once_without_advisory_locks(server, store, role, make_store):
    store.put_job("sync", "sync", Every(3600))
    grant_store(server, role)
    app = dashboard(make_store(server.url(role)), authorize=allow_all)
    form = hidden_fields(fetch(app, "/job?name=sync").body, "pause")

    assert result_of(fetch(app, "/act", form)) == "pause"
    assert result_of(fetch(app, "/act", form)) == "repeated"
