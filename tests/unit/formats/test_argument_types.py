"""Arguments come back from their stored text as they were passed, or are refused."""

import enum
import json
import random
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from uuid import UUID
from zoneinfo import ZoneInfo

import pytest
from dateutil.tz import gettz
from django.utils.datastructures import MultiValueDict
from django.utils.functional import lazy

from leaselib import ConfigurationError
from leaselib._jobs.config.arguments import check_arguments
from leaselib._jobs.definitions.registry import StoredDefinition
from leaselib._leases.formats.argument_types import as_json
from leaselib._leases.formats.decoding import DECODE_ERRORS
from tests.support.records.typed_arguments import AS_JSON, TYPED, TYPES

PARIS = ZoneInfo("Europe/Paris")
OFFSETS = [None, UTC, timezone(timedelta(hours=-3, minutes=-30)), timezone(timedelta(seconds=561))]
ZONES = [*OFFSETS, PARIS, ZoneInfo("Australia/Lord_Howe"), ZoneInfo("UTC")]
KEYS = ["0", "1", "-1", "", "types", "uuid", "a b", "é"]
EXTREMES = [
    *(datetime.min, datetime.max, datetime.min.replace(tzinfo=PARIS), date.min, date.max, time.min, time.max),
    *(timedelta.min, timedelta.max, timedelta(0), timedelta(microseconds=-1), Decimal("-0"), Decimal("1E+999999")),
    # The first of these times does not exist, and the second occurs twice.
    *(datetime(2027, *day, 2, 30, fold=fold, tzinfo=PARIS) for day in ((3, 28), (10, 31)) for fold in (0, 1)),
]


def random_typed(rng):
    moment = datetime(1900, 1, 1) + timedelta(seconds=rng.randrange(10**10), microseconds=rng.choice([0, 1, 120_000]))
    return rng.choice(
        [
            UUID(int=rng.getrandbits(128)),
            moment.replace(tzinfo=rng.choice(ZONES)),
            moment.date(),
            moment.time().replace(tzinfo=rng.choice(OFFSETS)),
            moment - datetime(2050, 1, 1),
            Decimal(f"{rng.randint(-(10**40), 10**40)}E{rng.randint(-50, 5)}"),
            rng.choice(EXTREMES),
        ]
    )


def random_value(rng, depth):
    kind = rng.choice(["typed", "typed", "lookalike", "plain", *(["list", "dict"] if depth else [])])
    if kind == "list":
        return [random_value(rng, depth - 1) for _ in range(rng.randrange(4))]
    if kind == "dict":
        return random_arguments(rng, depth - 1)
    if kind == "plain":
        return rng.choice([None, True, 1, 1.0, 2**70, "uuid"])
    return random_typed(rng) if kind == "typed" else as_json(random_typed(rng))


def random_arguments(rng, depth):
    return {key: random_value(rng, depth) for key in rng.sample(KEYS, rng.randrange(5))}


def definition(kwargs):
    return StoredDefinition("send", "every 1 min", kwargs, {})


def decode(kwargs, types):
    return StoredDefinition.decode(json.dumps({**definition(kwargs).as_json(), "types": types})).kwargs


def test_random_arguments_come_back_as_they_were_passed(effort):
    for seed in range(200 * effort):
        kwargs = random_arguments(random.Random(seed), depth=3)
        passed = repr(kwargs)
        stored = definition(check_arguments(kwargs))
        text = stored.encode()
        decoded = StoredDefinition.decode(text)
        assert repr(decoded.kwargs) == repr(kwargs) == passed, seed
        assert decoded.encode() == text, seed
        is_plain = repr(as_json(kwargs)) == passed
        assert ("types" not in json.loads(text)) == is_plain, seed
        assert stored.is_same_as(definition(as_json(kwargs))) == is_plain, seed


def test_stored_form_is_fixed():
    fields = json.loads(definition(TYPED).encode())
    assert (fields["kwargs"], fields["types"]) == (AS_JSON, TYPES)
    assert repr(decode(AS_JSON, TYPES)) == repr(TYPED)


class Moment(datetime):
    """Like the datetime of a library that freezes time."""


class FinerMoment(datetime):
    """Like a timestamp with nanoseconds."""

    def __ne__(self, other):
        return True


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        ((1, date.max), [1, date.max]),
        (Moment(2027, 1, 31, tzinfo=PARIS), datetime(2027, 1, 31, tzinfo=PARIS)),
        (enum.IntEnum("Stars", "ONE").ONE, 1),
        ({enum.Enum("Size", {"LARGE": "l"}, type=str).LARGE: date.max}, {"l": date.max}),
        (lazy(lambda: "Montag", str)(), "Montag"),
        (MultiValueDict({"size": ["s", "l"]}), {"size": "l"}),
    ],
)
def test_value_arrives_in_its_plain_form(value, expected):
    assert repr(check_arguments({"value": value})) == repr({"value": expected})


class OwnZone(ZoneInfo):
    """Like Pendulum's zones."""


@pytest.mark.parametrize("zone", [PARIS, OwnZone("Europe/Paris"), ZoneInfo.no_cache("Europe/Paris"), gettz("CET")])
@pytest.mark.parametrize("day", [(1, 31), (3, 28), (10, 31)], ids=["ordinary", "skipped", "repeated"])
@pytest.mark.parametrize("fold", [0, 1])
def test_subclass_of_datetime_is_accepted_when_daylight_saving_time_changes(zone, day, fold):
    value = Moment(2027, *day, 2, 30, fold=fold, tzinfo=zone)
    assert check_arguments({"at": value})["at"].isoformat() == value.isoformat()


@pytest.mark.parametrize(
    ("value", "problem"),
    [
        (type("User", (), {})(), "got User. For a model instance, pass its ID"),
        (enum.Enum("Color", "RED").RED, "For an enum, pass its value"),
        ({1}, "For a set or a QuerySet of IDs, pass a list"),
        (lazy(lambda: [1], list)(), "must be a JSON value"),
        ({UUID(int=1): 1}, "key of type UUID"),
        (Decimal("sNaN"), "not a finite number"),
        (Decimal("Infinity"), "not a finite number"),
        (time(9, tzinfo=PARIS), "zone needs a date"),
        (FinerMoment(2027, 1, 31), "holds more than a datetime"),
        ([UUID(int=1)] * 1_600, "limited to 65536 bytes"),  # They would fit without their types.
        (lazy(lambda: "x" * 70_000, str)(), "limited to 65536 bytes"),
    ],
    ids=lambda value: type(value).__name__,
)
def test_value_that_would_not_come_back_is_refused(value, problem):
    with pytest.raises(ConfigurationError, match=problem):
        check_arguments({"value": [value]})


@pytest.mark.parametrize("zone", ["Mars/Olympus", "Europe", "../etc", "Asia/Tokyo"])
def test_datetime_keeps_its_instant_if_its_zone_is_unknown_or_has_other_rules(zone):
    text = "2027-01-31T09:00:00+01:00"
    assert decode({"at": text}, {"at": f"datetime {zone}"})["at"].isoformat() == text


@pytest.mark.parametrize(
    ("value", "types"),
    [
        *(("nonsense", name) for name in ("uuid", "datetime", "date", "time", "timedelta", "decimal", "pickle")),
        ("NaN", "decimal"),
        ("P9999999999DT0S", "timedelta"),
        ("2027-01-31", "date Europe/Paris"),
        (1, "decimal"),
        ("1", ["decimal"]),
        ("1", {"0": "decimal"}),
        (["1"], {"1": "decimal"}),
        ({}, {"price": "decimal"}),
    ],
)
def test_types_that_do_not_fit_make_the_definition_malformed(value, types):
    with pytest.raises(DECODE_ERRORS):
        decode({"value": value}, {"value": types})


def test_long_decimals_are_counted_before_the_rest_is_read():
    with pytest.raises(ConfigurationError, match="limited to"):
        check_arguments({"amounts": [*[Decimal("1" * 10_000)] * 7, object()]})
