"""A job that copies a shared SQLite file harms neither the application's rows nor the history."""

import sys

import pytest

from tests.support.releases import RELEASE_0_7, extract_release
from tests.system.shared_sqlite.runner import stress

pytestmark = [
    pytest.mark.system,
    pytest.mark.slow,
    pytest.mark.skipif(sys.platform != "linux", reason="Only Linux has the locks that survive a copy."),
]

SECONDS = 20
MAX_CONTROL_ROUNDS = 8


def test_copies_lose_no_row_and_no_run(tmp_path):
    report = stress(tmp_path, SECONDS)
    assert report.problems == [], report.figures


@pytest.mark.timeout(MAX_CONTROL_ROUNDS * 120)
def test_release_0_7_loses_data(tmp_path):
    """Show that the stress can do harm. One round can miss the race, so repeat it until the race occurs."""
    package = extract_release(RELEASE_0_7, tmp_path)
    harmless_rounds = []
    for number in range(MAX_CONTROL_ROUNDS):
        folder = tmp_path / f"round-{number}"
        folder.mkdir()
        figures = stress(folder, SECONDS, package).figures
        has_lost_work = figures["missing rows"] or figures["runs missing from the history"]
        is_corrupt = figures["integrity check"] != "ok"
        if has_lost_work or is_corrupt:
            return
        harmless_rounds.append(str(figures))
    pytest.fail("\n".join(["No round of the stress provoked the race of release 0.7:", *harmless_rounds]))
