"""Classifying PostgreSQL errors."""

import pytest

from leaselib._leases.store_errors import RejectionError
from leaselib.stores.postgres._errors import connect_error, server_error, store_error

TRANSIENT = "08000 08006 08P01 40001 40P01 40003 25006 25P03 25P04 53100 53200 53300 55P03 57014 57P01 57P03 58030"
PERMANENT = "28P01 28000 3D000 3F000 42P01 42501 42883 57P04 22003 23505 XX001 P0001 0A000 42P05 26000 ZZZZZ"


@pytest.mark.parametrize("sqlstate", [*TRANSIENT.split(), *PERMANENT.split()])
def test_sqlstate_determines_transience_and_the_affected_job(sqlstate):
    error = store_error(server_error(sqlstate, "message"), "postgresql://h/db", "j")
    assert error.transient == (sqlstate in TRANSIENT)
    assert error.job == ("j" if sqlstate in ("22003", "23505", "P0001", "55P03", "XX001") else None)
    assert f"message (SQLSTATE {sqlstate})" in str(error)


@pytest.mark.parametrize(
    ("message", "transient"),
    [
        ("FATAL:  sorry, too many clients already", True),
        ('FATAL:  password authentication failed for user "x"', False),
        ('FATAL:  no pg_hba.conf entry for host "::1", user "x"', False),
        ('FATAL:  permission denied for database "x"', False),
        ('FATAL:  role "x" does not exist', False),
        ('FATAL:  database "x" does not exist', False),
        ("server does not support SSL, but SSL was required", False),
        ('root certificate file "/home/x/.postgresql/root.crt" does not exist\nEither provide the file or', False),
        ('connection to server failed: invalid sslmode value: "requre"', False),
        ('connection to server on socket "/x/.s.PGSQL.5432" failed: No such file or directory', True),
        ("connection to server failed: session is read-only", True),
        ("connection refused", True),
        ("FATAL:  the database system is starting up", True),
    ],
)
def test_connection_failure_is_classified_by_its_message(message, transient):
    assert store_error(connect_error(message), "postgresql://h/db").transient is transient


@pytest.mark.parametrize(
    ("message", "is_rejection"),
    [
        ("Tenant or user not found", True),
        ("(ENOTFOUND) tenant/user postgres.shop not found", True),
        ("(EAUTHQUERY) user not found in the database", True),
        ("(ENOIDENTIFIER) no tenant identifier provided (external_id or sni_hostname required)", True),
        ("(EADDRNOTALLOWED) address not in tenant allow_list: {192, 0, 2, 1}", True),
        ("(ESSLREQUIRED) SSL connection is required for user: postgres", True),
        ("(ECIRCUITBREAKER) Too many authentication errors", True),
        ("connection is insecure (try using `sslmode=require`)", True),
        ("(ECIRCUITBREAKER) Unable to establish connection to upstream database", False),
        ("(EAUTHQUERY) authentication query failed: connection to database not available", False),
    ],
)
def test_rejection_by_a_proxy_is_recognized_but_retried_quickly(message, is_rejection):
    error = store_error(connect_error(f"FATAL:  {message}"), "postgresql://h/db")
    assert error.transient
    assert isinstance(error, RejectionError) is is_rejection
