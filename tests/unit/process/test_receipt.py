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
import logging, time, warnings
from leaselib._system.process import receipt
from tests.support.waiting import until

warnings.simplefilter("error", DeprecationWarning)
logging.basicConfig(stream=sys.stdout, level=logging.ERROR)
scheduler = Scheduler("memory://")  # This installs the fork hooks.
# As on a busy machine, logging is slow, and so is the step from leaselib's fork hook to Python's count of threads.
logging.getLogger().handlers[0].addFilter(lambda record: time.sleep(0.2) or True)
os.register_at_fork(after_in_parent=lambda: time.sleep(0.1))
receipt.WAIT_S = 2
receipt.StartReceipt().expect()

end_s = time.monotonic() + receipt.WAIT_S + 0.2  # So the check falls between two forks.
while time.monotonic() < end_s:
    os.fork() or os._exit(0)
    os.wait()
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
