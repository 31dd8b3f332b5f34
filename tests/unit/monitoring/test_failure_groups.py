"""Each cause of failures has one row, and a row selects only its own jobs."""

import random
import smtplib
import sqlite3
from contextlib import closing
from datetime import timedelta

import pytest

from leaselib import At
from leaselib._jobs.wording.exception_text import describe_error
from leaselib._monitoring.failures import (
    JobFailure,
    common_error,
    error_filter,
    failure_groups,
    group_keys,
    has_error,
    is_in_group,
)
from leaselib._monitoring.listing import JobListing
from tests.support.servers.mail import smtp_server


def group_sizes(errors):
    """Return the sizes of the groups in the order of their first errors, and check that their keys select them."""
    keys = group_keys([("h", error) for error in errors])
    for key in set(keys):
        assert [is_in_group(key, "h", error) for error in errors] == [other == key for other in keys]
    return [keys.count(key) for key in dict.fromkeys(keys)]


def error_of(function, *args):
    try:
        function(*args)
    except Exception as error:
        return describe_error(error)
    raise AssertionError("The call has succeeded.")


class RefusingServer:
    async def handle_RCPT(self, _server, _session, envelope, address, _options):
        if address.startswith("unknown"):
            return f"550 5.1.1 <{address}>: User unknown"
        if address.startswith("full"):
            return f"452 4.2.2 <{address}>: Over quota"
        envelope.rcpt_tos.append(address)
        return "250 OK"

    async def handle_DATA(self, _server, _session, envelope):
        (address,) = envelope.rcpt_tos
        reply = "554 5.7.1 Rejected as spam" if address.startswith("spam") else "451 4.7.1 Rate limit exceeded"
        return f"{reply}, id {address.encode().hex()}"


@pytest.mark.slow
@pytest.mark.system
@pytest.mark.parametrize("counts", [[12, 8, 15, 3], [1, 1, 1, 1]])
def test_each_reply_code_of_a_mail_server_has_a_row(counts):
    with smtp_server(RefusingServer()) as server, smtplib.SMTP(server.hostname, server.port, "localhost") as client:
        errors = [
            error_of(client.sendmail, "shop@example.com", f"{kind}{number}@example.com", "Hello")
            for kind, count in zip(["limited", "spam", "unknown", "full"], counts, strict=True)
            for number in range(count)
        ]
    assert group_sizes(errors) == counts


@pytest.mark.parametrize("count", [1, 20])
def test_refusals_that_share_a_reply_code_have_a_row_each(count):
    replies = [
        "5.7.1 <{}>: Relay access denied",
        "5.1.1 <{}>: Recipient address rejected",
        "5.2.1 <{}>: Recipient address rejected",
        "5.1.1 The recipient's account {} does not exist",
    ]
    errors = [
        describe_error(smtplib.SMTPRecipientsRefused({address: (550, reply.format(address).encode())}))
        for reply in replies
        for address in (f"user{number}@example.com" for number in range(count))
    ]
    assert group_sizes(errors) == [count] * len(replies)


def database_errors(connection):
    """Return twelve errors for each of five causes."""
    connection.execute(
        "CREATE TABLE orders (id int PRIMARY KEY, code int UNIQUE, city text NOT NULL, street text NOT NULL)"
    )
    for number in range(12):
        connection.execute(f"INSERT INTO orders VALUES ({number}, {number}, '', '')")
    rows = ["{}, 99, '', ''", "99, {}, '', ''", "10{}, 99, NULL, ''", "10{}, 99, '', NULL", "10{}, 99, '', '', ''"]
    statements = [f"INSERT INTO orders VALUES ({row.format(number)})" for row in rows for number in range(12)]
    return [error_of(connection.execute, statement) for statement in statements]


def test_each_cause_in_sqlite_has_a_row():
    with closing(sqlite3.connect(":memory:")) as connection:
        assert group_sizes(database_errors(connection)) == [12] * 5


@pytest.mark.slow
@pytest.mark.system
def test_each_cause_in_postgresql_has_a_row():
    import psycopg

    from tests.support.servers.postgres_servers import postgres_server

    with postgres_server() as server, psycopg.connect(server.url(), autocommit=True) as connection:
        assert group_sizes(database_errors(connection)) == [12] * 5


@pytest.mark.parametrize("start", ["IntegrityError: ", "IntegrityError: (pymysql.err.IntegrityError) "])
def test_each_code_of_mysql_has_a_row(start):
    duplicates = [f"""{start}(1062, "Duplicate entry '{number}' for key 't.PRIMARY'")""" for number in range(30)]
    assert group_sizes([*duplicates, f"""{start}(1048, "Column 'n' cannot be null")"""]) == [30, 1]


@pytest.mark.parametrize(
    ("keys", "sizes"),
    [
        (["email"] * 5 + ["name"] * 3 + ["city"], [5, 3, 1]),
        (range(2), [2]),
        (range(200), [200]),
        ([number // 2 for number in range(20)], [2] * 10),
        ([number // 2 for number in range(22)], [22]),
    ],
)
def test_values_name_a_cause_if_they_are_few_and_repeat(keys, sizes):
    assert group_sizes([describe_error(KeyError(key)) for key in keys]) == sizes


@pytest.mark.parametrize("duration", ["1{} s", "3000{}ms", "1{}.5 seconds", "10.{}s", "1{} minutes"])
def test_durations_name_no_cause_although_they_repeat(duration):
    errors = [
        f"TimeoutError: '{host}' did not respond within {duration.format(number % 3)}"
        for host in ("mail", "bank")
        for number in range(6)
    ]
    assert group_sizes(errors) == [6, 6]


@pytest.mark.parametrize("seed", range(10))
def test_row_selects_exactly_its_jobs(records, seed):
    choose = random.Random(seed).choice
    values = ["1", "2", "'a'", "'A'", "*", "a@b.test", "HTTP 503", "HTTP 404", "down", f"'https://{'x' * 200}'"]
    for number in range(25):
        records.now += timedelta(seconds=1)
        message = " ".join(choose(values) for _ in range(choose([1, 1, 2, 3])))
        records.run(f"job{number}", "failed", error=f"{choose(['Error', 'OSError'])}: {message}")
        records.put(f"job{number}", At(records.now), choose(["mail", "bill"]))
        records.update(f"job{number}", due=None)
    listing = JobListing(records.store._bind(5), None)
    states = records.store.job_states(records.store.jobs(), 1)
    groups = failure_groups(listing).groups
    for text in {group.error for group in groups}:
        is_selected = error_filter(listing, text, None)
        wanted = {job for group in groups if group.error == text for job in group.jobs}
        assert {name for name, state in states.items() if is_selected(state)} == wanted


@pytest.mark.parametrize(
    ("text", "matches"),
    [
        ("ValueError", True),
        ("ValueError: user", True),
        ("User * not found", True),
        ("valueerror: user * not found in shop *", True),
        ("ValueError: user * not found", False),
        ("ValueError: *", False),
        ("user * found", False),
    ],
)
def test_text_that_is_no_row_is_a_search_unless_it_looks_like_a_row(text, matches):
    error = "ValueError: user 17 not found in shop 3"
    assert has_error(JobFailure(error, 0, error), text) is matches


def test_search_in_a_list_of_ambiguous_values_ends():
    """Each quoted address is a value in several ways, so backtracking would outlast the test's timeout."""
    failure = JobFailure("Error: " + ",".join(["'1@1'"] * 30), 0)
    assert has_error(failure, ",".join("*" * 25))
    assert not has_error(failure, ",".join("*" * 25) + "!")


@pytest.mark.parametrize("reply", ["'503 Service Unavailable'", '"451 Try later."', "'5.2.2 Mailbox full'"])
@pytest.mark.parametrize("path", ["", "/orders" * 100])
def test_quoted_value_after_a_quoted_reply_is_still_a_value(reply, path):
    quote = reply[0]
    errors = [f"HTTPError: {reply} for url {quote}https://{shop}.test{path}{quote}" for shop in ("fox", "owl")]
    assert len(set(group_keys([("sync", error) for error in errors]))) == 1
    assert common_error(errors) == f"HTTPError: {reply} for url *"
