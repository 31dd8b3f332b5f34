"""Read typed times in the zone in which the page showed its times.

The server renders UTC, and `static/timezone.js` can convert a page to the viewer's zone. That script also writes the
zone's name into a hidden field of each form that takes a time. The server's own zone never applies.
"""

from collections.abc import Mapping
from datetime import UTC, datetime, tzinfo

from leaselib._util.parsing import ParseError
from leaselib._util.timeparse import load_zone

ZONE_FIELD = "zone"
DEFAULT_ZONE = "UTC"
_CURRENT_NAMES = {
    "Africa/Asmera": "Africa/Asmara",
    "America/Buenos_Aires": "America/Argentina/Buenos_Aires",
    "America/Catamarca": "America/Argentina/Catamarca",
    "America/Coral_Harbour": "America/Atikokan",
    "America/Cordoba": "America/Argentina/Cordoba",
    "America/Godthab": "America/Nuuk",
    "America/Indianapolis": "America/Indiana/Indianapolis",
    "America/Jujuy": "America/Argentina/Jujuy",
    "America/Louisville": "America/Kentucky/Louisville",
    "America/Mendoza": "America/Argentina/Mendoza",
    "Asia/Calcutta": "Asia/Kolkata",
    "Asia/Katmandu": "Asia/Kathmandu",
    "Asia/Rangoon": "Asia/Yangon",
    "Asia/Saigon": "Asia/Ho_Chi_Minh",
    "Atlantic/Faeroe": "Atlantic/Faroe",
    "Europe/Kiev": "Europe/Kyiv",
    "Pacific/Enderbury": "Pacific/Kanton",
    "Pacific/Ponape": "Pacific/Pohnpei",
    "Pacific/Truk": "Pacific/Chuuk",
}
"""Browsers report these zones by their former names, which a server lacks without the package `tzdata-legacy`."""


def zone_of(fields: Mapping[str, str]) -> str:
    """Return the name of the zone of a submitted form."""
    name = fields.get(ZONE_FIELD) or DEFAULT_ZONE
    return _CURRENT_NAMES.get(name, name)


def format_in_zone(instant: datetime, zone_name: str) -> str:
    """Format a time for a message. Use UTC if the server does not know the zone."""
    zone: tzinfo
    try:
        zone = load_zone(zone_name)
    except ParseError:
        zone = UTC
    return f"{instant.astimezone(zone):%Y-%m-%d %H:%M:%S %Z}"
