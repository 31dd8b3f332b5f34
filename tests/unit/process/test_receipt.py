"""A master reports once that no worker has started the jobs."""

from unittest import mock

import pytest

from leaselib._process import receipt


@pytest.mark.parametrize(("meanwhile", "errors"), [("nothing", 1), ("signed", 0), ("forked", 0)])
def test_only_the_master_reports_an_unsigned_receipt(monkeypatch, caplog, meanwhile, errors):
    checks = []
    monkeypatch.setattr(receipt, "clock", mock.Mock())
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
