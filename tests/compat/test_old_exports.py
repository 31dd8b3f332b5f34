"""The current code imports what only an earlier release writes into an export."""

import json
import subprocess
import sys
from contextlib import closing

import pytest

from leaselib import At, MemoryStore, open_store
from leaselib._jobs.pauses.entries import GLOBAL_PAUSE
from tests.support.operators.transfer import load
from tests.support.releases import RELEASE_1_2_8, extract_release

pytestmark = [pytest.mark.system, pytest.mark.slow]

FUTURE = At("2090-01-01T00:00:00Z")


def test_global_pause_that_was_exported_as_a_handlers_pause_does_not_stop_another_stores_jobs(tmp_path):
    url = f"sqlite:///{tmp_path}/jobs.db"
    with closing(open_store(url)) as store:
        store.pause()
        store.put_job("held", "mail", FUTURE)
    command = [sys.executable, "-m", "leaselib", "export", url]  # It imports from its working directory.
    text = subprocess.check_output(command, cwd=extract_release(RELEASE_1_2_8, tmp_path), text=True, timeout=60)
    assert [line["name"] for line in map(json.loads, text.splitlines()) if line["type"] == "handler"] == [GLOBAL_PAUSE]
    new = MemoryStore()
    load(new, text)
    new.put_job("own", "mail", FUTURE)
    assert not new.get_job("own").paused
