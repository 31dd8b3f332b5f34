"""Recognition of the processes that multiprocessing, Celery and RQ create for their own work."""

import math
from types import SimpleNamespace

import pytest

from leaselib._system.hosts import process_pools
from leaselib._system.process import role
from tests.support.hosts.fake_hosts import call_through, class_of, in_thread

POOL_TARGET = class_of("billiard.pool")
OWN_TARGET = class_of("shop")


@pytest.mark.parametrize(
    ("module", "attributes", "is_child", "is_pool_worker"),
    [
        ("billiard.process", {}, False, False),
        ("billiard.process", {"_target": POOL_TARGET}, True, True),
        ("billiard.process", {"_target": OWN_TARGET}, True, False),
        ("celery.beat", {"_target": None}, True, True),
        ("shop", {"_target": None}, True, False),
    ],
)
def test_pool_worker_is_recognized_by_its_target_or_class(fake_host, module, attributes, is_child, is_pool_worker):
    process = class_of(module)()
    vars(process).update(attributes)
    fake_host.load("billiard", current_process=lambda: process)
    assert (process_pools.multiprocessing_process() is process) is is_child
    assert process_pools.is_pool_worker() is is_pool_worker


def test_applications_own_launch_function_does_not_make_a_child():
    assert call_through("shop:_launch", process_pools.multiprocessing_process) is None


@pytest.mark.parametrize(
    ("stack", "may_run_jobs"),
    [
        ("billiard.pool:work shop:<module>", False),
        ("billiard.pool:work leaselib.integrations.flask:init_app", False),
        ("shop:<module> billiard.pool:work shop:task", True),
    ],
)
def test_pool_worker_runs_jobs_only_if_its_task_starts_them(fake_host, stack, may_run_jobs):
    fake_host.load("billiard", current_process=lambda: SimpleNamespace(_target=POOL_TARGET))
    assert (call_through(stack, role.disabled_reason) is None) is may_run_jobs


@pytest.mark.parametrize("stack", ["rq.worker:main_work_horse", "rq.worker:fork_work_horse"])
def test_work_horse_runs_no_jobs(stack):
    assert "RQ ends this process" in call_through(stack, role.disabled_reason)
    assert call_through(stack, role.is_task_process)


@pytest.mark.parametrize("stack", ["rq.worker:fork_work_horse", "rq.worker:work", "shop:main_work_horse"])
def test_other_threads_and_processes_are_no_work_horse(fake_host, stack):
    fake_host.load("rq")
    assert not call_through(stack, lambda: in_thread(process_pools.is_rq_work_horse))


@pytest.mark.parametrize(
    ("stack", "is_inheriting", "parent", "delay_s"),
    [
        ("", True, None, role.START_DELAY_S),
        ("multiprocessing.spawn:_main", False, None, role.START_DELAY_S),
        ("multiprocessing.spawn:_main", False, "parent", 0),
        ("multiprocessing.forkserver:main", False, None, math.inf),
        ("multiprocessing.forkserver:main multiprocessing.forkserver:_serve_one", False, "parent", 0),
    ],
)
def test_start_waits_until_a_spawned_child_knows_its_target(fake_host, stack, is_inheriting, parent, delay_s):
    process = SimpleNamespace(_inheriting=is_inheriting)
    fake_host.load("multiprocessing", current_process=lambda: process, parent_process=lambda: parent)
    fake_host.load("__main__")
    assert call_through(stack, role.start_delay_s) == delay_s


@pytest.mark.parametrize(("process", "warns"), [(None, False), (SimpleNamespace(_config=[]), True)])
def test_settings_are_empty_without_multiprocessing_or_its_dict(fake_host, caplog, process, warns):
    fake_host.load("multiprocessing", current_process=lambda: process)
    assert process_pools.inherited_settings() == {}
    assert ("With this version of Python" in caplog.text) is warns
