"""A master reports once that no worker has started the jobs."""

from unittest import mock

import pytest

from leaselib._process import receipt
from tests.system.scripts import run_script


@pytest.mark.parametrize(("meanwhile", "errors"), [("nothing", 1), ("signed", 0), ("forked", 0)])
def test_only_the_master_reports_an_unsigned_receipt(monkeypatch, caplog, meanwhile, errors):
    checks = []
    monkeypatch.setattr(receipt, "WAIT_S", 0)
    monkeypatch.setattr(receipt, "_awaited", [])
    monkeypatch.setattr(receipt, "threads", mock.Mock(spawn=lambda name, check: checks.append(check)))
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
from leaselib._process import receipt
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
    until(lambda: threading.active_count() == 1)
"""


@pytest.mark.slow
@pytest.mark.system
def test_master_forks_without_a_warning_and_still_reports_once(tmp_path):
    outcome = run_script(tmp_path, FORKING_MASTER)
    assert (outcome.status, outcome.output.count("No jobs run yet")) == (0, 1), outcome.output
