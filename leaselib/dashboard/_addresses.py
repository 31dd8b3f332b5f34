"""The parts of lists that a viewer can ask for, and their URLs."""

from typing import NamedTuple
from urllib.parse import urlencode

from leaselib._monitoring.listing import JobFilter
from leaselib._monitoring.phases import Tab
from leaselib.dashboard._zones import DEFAULT_ZONE, ZONE_FIELD

HANDLER_ROUTES: dict[Tab, str] = {
    "waiting": "upcoming",
    "running": "running",
    "failed": "failures",
    "finished": "finished",
}


class ListSelection(NamedTuple):
    """The part of the job list that a viewer has asked for. `handler` applies only to the filter `lost`."""

    job_filter: JobFilter = "all"
    search: str = ""
    page_number: int = 1
    handler: str = ""

    def url(self, page_number: int) -> str:
        # Omit `filter=all` only if another field remains, because a URL without fields opens the home page.
        is_implied = self.job_filter == "all" and (self.search or page_number > 1)
        job_filter = "" if is_implied else self.job_filter
        return _list_url("./", {"filter": job_filter, "handler": self.handler, "q": self.search}, page_number)


class UpcomingSelection(NamedTuple):
    """The part of the upcoming runs that a viewer has asked for. `start` is a time as they typed it, in `zone`."""

    handler: str = ""
    start: str = ""
    page_number: int = 1
    zone: str = DEFAULT_ZONE

    def url(self, page_number: int) -> str:
        zone = self.zone if self.start and self.zone != DEFAULT_ZONE else ""
        return _list_url("upcoming", {"handler": self.handler, "from": self.start, ZONE_FIELD: zone}, page_number)


class HandlerSelection(NamedTuple):
    """The part of a handler's jobs that a viewer has asked for."""

    state: Tab
    handler: str
    search: str = ""
    page_number: int = 1

    def url(self, page_number: int) -> str:
        return _list_url(HANDLER_ROUTES[self.state], {"handler": self.handler, "q": self.search}, page_number)


def _list_url(route: str, fields: dict[str, str], page_number: int) -> str:
    """Return the address of one page of a list. Empty fields and the page number 1 are omitted."""
    page = "" if page_number == 1 else str(page_number)
    query = urlencode({name: value for name, value in {**fields, "page": page}.items() if value}, errors="replace")
    return f"{route}?{query}" if query else route
