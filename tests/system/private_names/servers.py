"""The private names of servers, process pools and CPython."""

from tests.support.server_commands import GUNICORN
from tests.system.private_names.harness import Entry, Scenario, stop_during_run
from tests.system.private_names.next_release import word

GUNICORN_STOP = Scenario("stop", stop_during_run, f"{GUNICORN} web:app")

ENTRIES = [
    Entry("gunicorn", "Worker.booted", word("gunicorn", "booted"), GUNICORN_STOP, warning="gunicorn", quick=True),
    Entry("CPython", "threading._register_atexit", word("threading concurrent", "_register_atexit"), GUNICORN_STOP),
]

UNTESTED: dict[tuple[str, str], str] = {}
"""The reason, by package and name, why no entry can change a name."""
