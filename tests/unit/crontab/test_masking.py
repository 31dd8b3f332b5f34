"""What `cron --check` hides of a command, and what stays readable."""

import time

import pytest

from leaselib._crontab.masking import mask_command
from tests.support.deadlines import deadline

PLAIN = ("s3cret", "12/s3cret", "a@b", "a:b/c?d#e=f", r"a\%40b", "7")
QUOTED = (*PLAIN, "a;b|c>d", "a b", "a&b", "a(b)c")


@pytest.mark.parametrize(
    ("command", "secrets"),
    [
        ("pg_dump 'postgresql://db:5432/shop?password={}' --file 'a b.sql'", (*QUOTED, 'a"b', r"a'\''b")),
        ('pg_dump --dbname="postgresql:///shop?user=app&PASSWORD={}&port=1"|gzip', (*QUOTED, "a'b", r"a\"b")),
        ("psql postgresql://db/shop?sslpassword={};echo done", (*PLAIN, r"a\;b", r"a\ b")),
        (r"psql postgresql://db/shop?password={}\&user=app>log", PLAIN),
        ("psql postgresql://db/shop?user=app&password={} -f a.sql", PLAIN),
        ("psql postgresql://db/shop?password='{}' -f a.sql", QUOTED),
        ('psql "$URL?password={}" -f a.sql', QUOTED),
        ("sh -c 'psql postgresql://db/shop?password={} -f a.sql' && echo 'done'", PLAIN),
        ("""sh -c "psql 'postgresql://db/shop?password={}' -f a.sql" """, PLAIN),
        ("""sh -c 'curl "https://host/?token={}";cleanup now'""", ("s3cret", "a;b")),
        ('curl "https://host/?token={}"%the input', ("s3cret", r"a\%40b")),
        ("echo $(curl https://host/?pwd={}) `curl https://host/?passwd={}`", PLAIN),
        ("migrate 'jdbc:sqlserver://db;user=app;password={}' up", QUOTED),
        ("curl 'https://host/?api_key={}&page=2&access-token={}' -o out", ("s3cret", "12", "1;a", "a b")),
        ("redis-cli -u redis://:{}@cache ping", (*PLAIN, "12/a?b=c", "a://b", 'a",b')),
        ("psql postgresql://app:{}@db:5432/shop -f a.sql", (*PLAIN, "123456/a")),
        ("curl https://:{}@host/ ftp://ann:{}@host/", PLAIN),
    ],
)
def test_only_the_secret_is_hidden(command, secrets):
    for secret in secrets:
        assert mask_command(command.replace("{}", secret)) == command.replace("{}", "***"), secret


@pytest.mark.parametrize(
    "command",
    [
        "psql 'postgresql://db:5432/shop?user=ann@example.com' -f a.sql",
        "redis-cli -u redis://cache:6379/0 ping | mail ops@example.com",
        "pip install git+https://host:8443/shop.git@v1 git+ssh://git@host:22/shop.git@v1",
        "skopeo inspect docker://registry:5000/shop@sha256:1a2b",
        "curl 'https://host/?bypass=yes&use_token=1&password=' -o out",
        "psql --no-password -f a.sql # don't ask",
    ],
)
def test_command_without_a_secret_stays(command):
    assert mask_command(command) == command


def test_password_that_looks_like_a_parameter_is_hidden_as_a_whole():
    assert mask_command("redis-cli -u redis://:a?token=b@cache ping") == "redis-cli -u redis://:*** ping"


@pytest.mark.release
@pytest.mark.parametrize("piece", ["://a:", "://a:1/", "redis://", "?password=", "&a", "'", '"', '\\"', "a", "@"])
@pytest.mark.parametrize("start", ["x://a:1/", '"?password='])
def test_time_is_linear(start, piece):
    started = time.process_time()
    mask_command(start + piece * (200_000 // len(piece)))
    with deadline():
        assert time.process_time() - started < 3
