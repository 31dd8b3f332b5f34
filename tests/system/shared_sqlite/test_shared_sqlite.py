"""A job that copies a shared SQLite file harms neither the application's rows nor the history."""

import sys

import pytest

from tests.support.releases import RELEASE_0_7, extract_release
from tests.system.shared_sqlite.runner import stress

pytestmark = [
    pytest.mark.system,
    pytest.mark.release,
    pytest.mark.skipif(sys.platform != "linux", reason="Only Linux has the locks that survive a copy."),
]

SECONDS = 20


def test_copies_lose_no_row_and_no_run(tmp_path):
    report = stress(tmp_path, SECONDS)
    assert report.problems == [], report.figures


def test_release_0_7_loses_data(tmp_path):
    figures = stress(tmp_path, SECONDS, extract_release(RELEASE_0_7, tmp_path)).figures
    has_lost_work = figures["missing rows"] or figures["runs missing from the history"]
    is_corrupt = figures["integrity check"] != "ok"
    assert has_lost_work or is_corrupt, f"The stress did not provoke the race of release 0.7: {figures}"
