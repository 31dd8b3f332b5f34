"""Arguments of every type that is stored beside JSON's. Compare their `repr`, because `==` ignores zones and digits."""

from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from uuid import UUID
from zoneinfo import ZoneInfo

TYPED = {
    "user": UUID(int=42),
    "price": Decimal("19.90"),
    "when": datetime(2027, 10, 31, 2, 30, fold=1, tzinfo=ZoneInfo("Europe/Paris")),
    "more": [date(2027, 1, 31), "2027-01-31", {"at": time(9, 30, tzinfo=UTC), "wait": timedelta(minutes=10)}],
}
AS_JSON = {
    "user": "00000000-0000-0000-0000-00000000002a",
    "price": "19.90",
    "when": "2027-10-31T02:30:00+01:00",
    "more": ["2027-01-31", "2027-01-31", {"at": "09:30:00+00:00", "wait": "P0DT600S"}],
}
TYPES = {
    "user": "uuid",
    "price": "decimal",
    "when": "datetime Europe/Paris",
    "more": {"0": "date", "2": {"at": "time", "wait": "timedelta"}},
}
