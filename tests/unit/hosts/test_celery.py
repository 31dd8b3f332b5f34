"""A Celery worker runs jobs only if its pool does not fork, and otherwise keeps saying so."""

from unittest import mock

import pytest

from leaselib._system.process import starting


@pytest.mark.parametrize("pool_forks", [False, True])
def test_start_waits_for_the_pool_and_its_refusal_is_repeated(monkeypatch, caplog, pool_forks):
    worker, start, cancel = mock.Mock(), mock.Mock(), mock.Mock()
    monkeypatch.setattr(starting, "celery", worker)
    assert starting.is_left_to_celery(lambda: True, start, cancel)
    assert not start.called
    worker.when_pool_is_known.call_args.args[0](pool_forks)
    assert (start.called, cancel.called, bool(caplog.records)) == (not pool_forks, pool_forks, pool_forks)
    if pool_forks:
        receive_task = worker.on_each_task.call_args.args[0]
        receive_task()
        assert len(caplog.records) == 1
        later_ms = starting.clock.SYSTEM.boot_ms() + starting.CELERY_REPORT_INTERVAL_MS
        monkeypatch.setattr(starting, "clock", mock.Mock(**{"SYSTEM.boot_ms.return_value": later_ms}))
        receive_task()
        assert [record.levelname for record in caplog.records] == ["ERROR", "ERROR"]
