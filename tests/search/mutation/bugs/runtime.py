"""Deliberate bugs in the threads and in the handling of processes and file locks."""

import dataclasses
import time

from tests.search.mutation import process_scenarios
from tests.search.mutation.detectors import FailingTest, Scenario, Stress
from tests.search.mutation.table import bug, edit, wrapper
from tests.support.cluster import SLACK_S

edit(
    "worker_exits_despite_a_wake_up",
    "_engine.runtime.worker_pool:WorkerPool.wait_for_task",
    "self._idle_workers -= 1\n",
    "self._idle_workers -= 1\n            if timed_out: return False\n",
    Stress("L1", "idle"),
    Stress("L1", "short-timeouts"),
)
edit(
    "no_standby_thread_is_woken",
    "_engine.runtime.heartbeats:Heartbeats._step",
    "self._standby.notify()",
    "pass",
    FailingTest("unit/runtime/test_heartbeats.py::test_standby_thread_enforces_deadlines_while_a_heartbeat_hangs"),
)


@wrapper("_engine.runtime.engine:Engine.stop", Scenario("L7", process_scenarios.stop_one_instance))
def stop_is_slow(original, engine, *args):
    if not engine.stopping:
        time.sleep(SLACK_S + 3)
    return original(engine, *args)


@wrapper("_engine.runtime.launcher:ProcessLauncher._runner_name", Scenario("S26", process_scenarios.stop_two_instances))
def processes_share_a_runner_name(original, launcher):
    return "host"


@wrapper(
    "_jobs.config.stored:StoredHandler.prepare",
    Scenario("S1", process_scenarios.outlast_the_interval_of_a_stored_job),
)
def stored_job_ignores_its_handlers_overlap(original, handler, definition):
    prepared = original(handler, definition)
    return prepared._replace(options=dataclasses.replace(prepared.options, overlap="allow"))


@bug(Scenario("L13", process_scenarios.wait_for_file_lock))
def locked_file_is_retried_slowly(patch):
    patch.setattr("leaselib.stores.sqlite._locking.MIN_RETRY_DELAY_S", 2)
    patch.setattr("leaselib.stores.sqlite._locking.MAX_RETRY_DELAY_S", 4)
