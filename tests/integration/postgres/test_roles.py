"""The `role` parameter, directly and through a pooler."""

import psycopg
import pytest

from leaselib import StoreError
from tests.support.servers.postgres_servers import pgbouncer

pytestmark = pytest.mark.system


@pytest.mark.slow
def test_role_applies_through_pgbouncer_and_does_not_outlast_the_transaction(server, make_store):
    server.sql('''CREATE ROLE "shop's Owner"''', '''GRANT CREATE ON DATABASE postgres TO "shop's Owner"''')
    with pgbouncer(server, pool=1) as bouncer:
        store = make_store(f"{bouncer.url()}?role=shop%27s%20Owner")
        assert store.claim("job", store.now(), "token", "runner").outcome == "won"
        with psycopg.connect(bouncer.url()) as connection:
            assert connection.execute("SELECT current_user").fetchone() == ("postgres",)
    owner = "SELECT pg_get_userbyid(nspowner) FROM pg_namespace WHERE nspname = 'leaselib'"
    assert server.sql(owner) == [("shop's Owner",)]


def test_unknown_role_is_a_permanent_error(server, make_store):
    with pytest.raises(StoreError, match='role "nobody" does not exist') as raised:
        make_store(f"{server.url()}?role=nobody").ping()
    assert not raised.value.transient


@pytest.mark.slow
def test_startup_parameter_that_pgbouncer_rejects_is_a_permanent_error(server, make_store):
    with pgbouncer(server) as bouncer, pytest.raises(StoreError, match="unsupported startup parameter") as raised:
        make_store(f"{bouncer.url()}?options=-c%20role%3Dpostgres").ping()
    assert not raised.value.transient
