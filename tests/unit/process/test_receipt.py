"""A master reports once that no worker has started the jobs."""

import sys
from unittest import mock

import pytest

from leaselib._system.process import receipt
from tests.system.scripts import run_script


@pytest.mark.parametrize(("meanwhile", "errors"), [("nothing", 1), ("signed", 0), ("forked", 0)])
def test_only_the_master_reports_an_unsigned_receipt(monkeypatch, caplog, meanwhile, errors):
    checks = []
    monkeypatch.setattr(receipt, "_awaited", [])
    monkeypatch.setattr(receipt, "_Timer", lambda deadline_ms, check: checks.append(check))
    start = receipt.StartReceipt()
    start.expect()
    start.expect()
    if meanwhile == "signed":
        start.sign()
    if meanwhile == "forked":
        monkeypatch.setattr(receipt, "os", mock.Mock(getpid=lambda: -1))
    for check in checks:
        check()
    assert caplog.text.count("No jobs run yet") == errors


FORKING_MASTER = """
import logging, warnings
from leaselib._system.process import receipt
from tests.support.waiting import until

warnings.simplefilter("error", DeprecationWarning)
logging.basicConfig(stream=sys.stdout, level=logging.ERROR)
scheduler = Scheduler("memory://")  # This installs the fork hooks.
receipt.WAIT_S = 1
receipt.StartReceipt().expect()

def fork_workers():
    for _ in range(50):
        os.fork() or os._exit(0)
        os.wait()

for _ in range(2):  # The second round comes after the check.
    fork_workers()
    until(lambda: len(os.listdir("/proc/self/task")) == 1)
"""


@pytest.mark.slow
@pytest.mark.system
@pytest.mark.skipif(sys.platform != "linux", reason="The script uses /proc.")
@pytest.mark.parametrize("title", ["python", "gunicorn: master"])  # A space changes how Python counts threads.
def test_master_forks_without_a_warning_and_still_reports_once(tmp_path, title):
    set_title = f"with open('/proc/self/comm', 'w') as file: file.write({title!r})"
    outcome = run_script(tmp_path, set_title, FORKING_MASTER)
    assert (outcome.status, outcome.output.count("No jobs run yet")) == (0, 1), outcome.output
