"""Seeded properties of the masks in alerts."""

import random
import re
import time
import timeit
from collections import Counter

import pytest
import sqlalchemy

from leaselib._jobs.wording.exception_text import capture_failure
from leaselib._util.masking import SEARCHED_LENGTH, mask_secrets
from tests.support.plugins.deadlines import deadline

SECRET = "Zq7"
LOCATIONS = ("db/shop", "db:5432/shop", "db:5432", "[::1]:5432/shop", "app@db:5432/shop", "app:{other}@db:5432/shop")
SCHEMES = ("postgresql", "redis", "rediss", "amqp", "https")
SURROUNDINGS = (
    "{}",
    "Cannot connect to {} (timed out)",
    "Command '['dump', '--dbname', '{}']' returned non-zero exit status 1.",
    '{{"url":"{}","to":"ann@example.com"}}',
    "redis://cache:6379/0,{}",
    "first line\n{}\nlast line",
)
PUNCTUATION = "@:/?#;,=%+!$*()[]\\"
FORMS = {
    "password in a URL": ("{scheme}://app:{secret}@db:5432/shop?sslmode=require", PUNCTUATION + "&"),
    "password without a user": ("{scheme}://:{secret}@db", PUNCTUATION + "&"),
    "Redis login without a colon": ("redis://{secret}@cache:6379/0?token={other}", PUNCTUATION.replace(":", "") + "&"),
    "Valkey login without a colon": ("valkeys+cluster://{secret}@cache", PUNCTUATION.replace(":", "") + "&"),
    "first parameter": ("{scheme}://{location}?api_key={secret}&to=ann@example.com", PUNCTUATION),
    "later parameter": ("{scheme}://{location}?user=app&access-token={secret}&sig={other}", PUNCTUATION),
    "password parameter": ("{scheme}://{location}?user=app&password={secret}", PUNCTUATION + "&'\" "),
    "password after a token": ("{scheme}://{location}?token={other};password={secret}", PUNCTUATION + "&'\" "),
    "password assignment": ("host=db PGPASSWORD={secret} dbname=shop", PUNCTUATION + "&'\" "),
}
"""Each form that Security names, with the characters that its secret can hold."""


def make_secret(rng, characters):
    """Return a secret that has the searched text on both sides of each other character."""
    return SECRET + "".join(character + SECRET for character in rng.choices(characters, k=rng.randint(0, 4)))


@pytest.mark.parametrize(("form", "characters"), FORMS.values(), ids=FORMS)
def test_no_part_of_a_secret_is_visible(form, characters):
    rng = random.Random(form)
    for _ in range(300):
        other = make_secret(rng, PUNCTUATION)
        location = rng.choice(LOCATIONS).format(other=other)
        text = form.format(
            scheme=rng.choice(SCHEMES), location=location, secret=make_secret(rng, characters), other=other
        )
        text = rng.choice(SURROUNDINGS).format(text)
        assert SECRET not in mask_secrets(text), text


def mask_in_turn(text):
    """Mask as release 1.2.5 does, which gives each pattern only the result of the previous one."""
    web_port = re.compile(r"https?://[^:]+:\d{1,5}[/?#]")
    url_password = r"""(\w{0,20}://[^\s:/\[]*:)(?:(?!["'][,}\]]|://)\S)+(?=@)"""
    text = re.sub(url_password, lambda match: match[0] if web_port.match(match[0]) else f"{match[1]}***", text)
    text = re.sub(r"(?i)([?&][\w-]*(?:key|secret|sig|signature|token)=)[^\s&'\"]+", r"\1***", text)
    return re.sub(r"(?i)(password=)\S.*", r"\1***", text)


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(1, 10))])
def test_nothing_becomes_visible_that_masking_in_turn_hides(seed):
    pieces = [*"@@@::/?&&'\",}= \n", "://", "redis://", "https://", "x://u:", ":80/", "?key=", "&token=", "password="]
    rng = random.Random(seed)
    for _ in range(1_000):
        chosen = rng.choices(pieces, k=rng.randint(1, 14))
        text = "".join(piece + rng.choice(("", f"w{number}w")) for number, piece in enumerate(chosen))
        visible, visible_before = (Counter(re.findall(r"w\d+w", mask(text))) for mask in (mask_secrets, mask_in_turn))
        assert visible <= visible_before, text


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("postgresql://db:5432/shop?token=a@b&user=app", "postgresql://db:***&user=app"),
        ("redis://secret@cache:6379/0 is down", "redis://***@cache:6379/0 is down"),
        ("redis://app:secret@cache", "redis://app:***@cache"),
        ("unix://secret@/run/redis.sock", "unix://***@/run/redis.sock"),
        ("unix:///run/redis@1.sock", "unix:///run/redis@1.sock"),
        ("postgresql://app@db/shop", "postgresql://app@db/shop"),
        ('["redis://cache","ann@example.com"]', '["redis://cache","ann@example.com"]'),
    ],
)
def test_text_around_a_secret_stays(text, shown):
    assert mask_secrets(text) == shown


@pytest.mark.parametrize(
    "text",
    [
        "invite(user=3, reset_password=False): the server answered 451",
        "has_password=True\nsecond line",
        "sftp://files.example.com:22/orders/ann@example.com.csv does not exist",
        "ftps://10.0.0.7:990/ann@example.com",
        'syntax error at or near "FORM"\nLINE 1: SELECT $1, a2 FORM t\n                      ^',
        "CONTEXT:  SQL statement \"SELECT 1 / a\"\nPL/pgSQL function f() line 3\nKeyError: 'id'",
        'invalid value "fast" for flag -n',
        'port out of range: "70000", or invalid host value: "a b"',
    ],
)
def test_text_without_a_secret_stays(text):
    assert mask_secrets(text) == text


@pytest.mark.parametrize(
    "form",
    [
        "invite(reset_password=False, password={})",
        "password=True{}",
        "password=None,{}",
        "Client(password=None, token='{}')",
        "password=True {}",
        "password=false, {}",
        "sftp://ann:22/{}@files.example.com",
        "sftp://ann.lee:22#{}@files.example.com",
        "sftp://ann.lee:{}@files.example.com:22/orders",
    ],
)
def test_secret_that_resembles_harmless_text_is_masked(form):
    assert SECRET not in mask_secrets(form.format(SECRET))


def failed_insert(rows):
    engine = sqlalchemy.create_engine("sqlite://")
    table = sqlalchemy.table("users", *map(sqlalchemy.column, rows[0]))
    with pytest.raises(sqlalchemy.exc.OperationalError) as raised, engine.connect() as connection:
        connection.execute(table.insert(), rows)
    engine.dispose()
    return raised.value


@pytest.mark.parametrize(("rows", "columns"), [(1, 1), (3, 2), (10, 20), (10, 90)])
@pytest.mark.parametrize("form", ["plain", "cause", "group"])
def test_values_of_a_failed_sql_statement_are_not_stored(rows, columns, form):
    error = failed_insert([{f"c{number}": f"{SECRET}] \n" * 40 for number in range(columns)}] * rows)
    assert SECRET in str(error)
    if form == "cause":
        cause, error = error, RuntimeError("Could not save.")
        error.__cause__ = cause
    elif form == "group":
        error = ExceptionGroup("Could not save.", [error])
    failure = capture_failure(error)
    assert SECRET not in failure.summary + failure.traceback
    assert "no such table: users" in failure.traceback


@pytest.mark.parametrize(
    ("text", "masked"),
    [
        ("[SQL: SELECT ?]\n[parameters: ('a]',)]\n(Background)", "[SQL: SELECT ?]\n[parameters: ***]\n(Background)"),
        ("[parameters: ('cut off", "[parameters: ***"),
        ("DETAIL:  Failing row contains (1, a (b).c\nd, null).\nNext", "DETAIL:  Failing row contains (***).\nNext"),
        ("Key (lower(mail))=(a (b)) already exists.\nNext", "Key (lower(mail))=(***) already exists.\nNext"),
        ('Key (code)=(a1) is not present in table "codes".', 'Key (code)=(***) is not present in table "codes".'),
        ("DETAIL:  Failing row contains (1, cut off", "DETAIL:  Failing row contains (***"),
        ('invalid value "x" for "age" in row 7\nNext', 'invalid value "***" for "age" in row 7\nNext'),
        ("LINE 2: a', b\n           ^\nHINT:  Add a cast.", "LINE 2: ***\nHINT:  Add a cast."),
        ('date/time field value out of range: "a" b, cut off', 'date/time field value out of range: "***'),
        (
            'malformed array literal: "a"\nTraceback (most recent call last):\n    raise ValueError("b")',
            'malformed array literal: "***"\nTraceback (most recent call last):\n    raise ValueError("b")',
        ),
        (
            "CONTEXT:  unnamed portal parameter $1 = 'a'\n\nThe above exception was the direct cause of 'b'",
            "CONTEXT:  unnamed portal parameter $1 = ***\n\nThe above exception was the direct cause of 'b'",
        ),
    ],
)
def test_only_the_values_of_a_database_error_are_masked(text, masked):
    assert mask_secrets(text) == mask_secrets(masked) == masked


@pytest.mark.parametrize(
    "form",
    [
        "DETAIL:  Key (a)=({0}) conflicts with existing key (a)=({0}).",
        "DETAIL:  Key (a, b)=(1, {0}) is duplicated.",
        'DETAIL:  Failing row contains (1, {0}, null).\nCONTEXT:  COPY t, line 1: "{0}"',
        'invalid input syntax for type uuid: "{0}"\nHINT:  Try again.',
    ],
)
def test_no_part_of_a_databases_value_is_visible(form):
    rng = random.Random(form)
    for _ in range(200):
        value = make_secret(rng, [*"\"'()\n\\ ", '"\n', ").\n", "\n\n", "')", ") already exists.", "***"])
        masked = mask_secrets(form.format(value))
        assert SECRET not in masked + mask_secrets(repr(ValueError(form.format(value))))
        assert mask_secrets(masked) == masked


PIECES_OF_ERRORS = (
    *("Key (", "Key (a)=(", "Failing row contains (", "failing row contains (", ").", ") is ", ") already exists"),
    *('invalid input syntax for type a: "', "invalid input value for ", 'invalid value "', "at or near \"'", "COPY "),
    *("DETAIL: ", 'DETAIL:  Token "', "DETAIL:  Expected ", "QUERY:  ", "parameter $1 = ", "LINE 1: ", "LINE "),
    *("JSON data, line 1: ", "[parameters: ", "***", "\n", "\n  | ", '"', "'", " ", "1", "A", "^"),
)


def masking_time(text):
    """Return the CPU time without that of the garbage collector, which `timeit` turns off."""
    searched = f"{text}\n' \" (: "  # This end makes each pattern search the text.
    return timeit.timeit(lambda: mask_secrets(searched), timer=time.thread_time, number=1)


@pytest.mark.slow
def test_masking_of_database_errors_takes_linear_time():
    rng = random.Random(1)
    mixtures = ["".join(rng.choices(PIECES_OF_ERRORS, k=rng.randint(2, 4))) for _ in range(60)]
    for unit in (*PIECES_OF_ERRORS, *mixtures):
        start, count = rng.choice(PIECES_OF_ERRORS), SEARCHED_LENGTH // 16 // len(unit)
        short, long = (masking_time(start + unit * count * factor) for factor in (1, 8))
        with deadline():
            assert long < 24 * short + 0.01, (start, unit)  # Quadratic time would be 64 times as long.
