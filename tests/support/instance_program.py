"""The program that each process of a `tests.support.cluster.Cluster` runs. Web servers load `make_app()` instead.

The environment variable LEASELIB_TEST holds its configuration as JSON:

- `url` and `options`: the arguments of the scheduler.
- `jobs`: dicts with `name`, `every_ms`, `do` (a key of HANDLERS), optionally `seconds`, and job options.
  With `handler=True` in place of `every_ms`, the entry registers a handler for stored jobs.
- `then`: a key of SCENARIOS, which decides what the main thread does.
- `journal`: the file that facts are appended to.

Commands arrive as JSON lines on stdin. This module imports no other test code, so that it also runs with other versions
of Python and of leaselib.
"""

import contextlib
import ctypes
import dataclasses
import gc
import hashlib
import importlib
import json
import logging
import multiprocessing
import os
import signal
import socket
import subprocess
import sys
import threading
import time
from datetime import timedelta

import leaselib
from leaselib.events import EVENT_NAMES

CONF = json.loads(os.environ["LEASELIB_TEST"])
JOURNAL = os.open(CONF["journal"], os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)
HANDLERS = {}
SCENARIOS = {}

real_getpid = os.getpid
pids_with_started_handler = set()
unblocked_jobs = set()


def register_in(table):
    def register(function):
        table[function.__name__] = function
        return function

    return register


def wait_for(condition, timeout_s=20):
    deadline = time.monotonic() + timeout_s
    while not condition():
        assert time.monotonic() < deadline, f"Timed out after {timeout_s} s."
        time.sleep(0.005)


# The journal


def record(fact, **fields):
    """Append a fact. A single write with O_APPEND keeps the lines of different processes apart."""
    line = json.dumps({"t": time.monotonic(), "fact": fact, "pid": real_getpid(), **fields}, default=str)
    os.write(JOURNAL, f"{line}\n".encode())


def attempt_fields(source):
    """Return the fields that identify the attempt of a context or an event."""
    slot_ms = None
    if source.slot is not None:
        assert source.slot.utcoffset() == timedelta(0), f"The slot is not in UTC: {source.slot!r}"
        slot_ms = round(source.slot.timestamp() * 1000)
    return {
        "job": source.job,
        "slot": slot_ms,
        "attempt": source.attempt,
        "token": source.token,
        "runner": source.runner,
    }


def record_event(event):
    details = {name: getattr(event, name) for name in ("reason", "error", "count", "handed_over")}
    record("event", event=event.name, **attempt_fields(event), **details)


def record_effect_unless_aborted(ctx):
    checked_at = time.monotonic()
    if not ctx.signal.is_set():
        record("effect", **attempt_fields(ctx), at=checked_at)


def save_checkpoint(ctx, value, *, flush):
    record("saving", **attempt_fields(ctx), value=value)
    ctx.checkpoint(value, flush=flush)
    if flush:
        record("saved", **attempt_fields(ctx), value=value)


# Handlers. Each receives the context and the job's entry in the configuration.


def duration_s(ctx, job):
    """Return the job's `seconds`. A list has one value per attempt, and its last value repeats."""
    seconds = job.get("seconds", 30)
    if isinstance(seconds, list):
        return seconds[min(ctx.attempt, len(seconds)) - 1]
    return seconds


def while_blocked(ctx, job):
    """Yield until the test unblocks the job or its duration has passed."""
    deadline = time.monotonic() + duration_s(ctx, job)
    while ctx.job not in unblocked_jobs and time.monotonic() < deadline:
        yield


@register_in(HANDLERS)
def quick(ctx, job):
    pass


@register_in(HANDLERS)
def sleep(ctx, job):
    ctx.sleep(duration_s(ctx, job))


@register_in(HANDLERS)
def hold(ctx, job):
    """Hold the lease until the job is unblocked or aborted."""
    for _ in while_blocked(ctx, job):
        ctx.sleep(0.01)


@register_in(HANDLERS)
def check_repeatedly(ctx, job):
    """Call `ctx.check()` in a loop, and record when the last successful call began."""
    passed_at = None
    try:
        for _ in while_blocked(ctx, job):
            checked_at = time.monotonic()
            ctx.check()
            passed_at = checked_at
            time.sleep(0.002)
    finally:
        if passed_at is not None:
            record("last-check", **attempt_fields(ctx), at=passed_at)
            record("effect", **attempt_fields(ctx), at=passed_at)


@register_in(HANDLERS)
def ignore_abort(ctx, job):
    abort_seen = False
    for _ in while_blocked(ctx, job):
        if not abort_seen and ctx.signal.is_set():
            abort_seen = True
            record("abort-seen", **attempt_fields(ctx), abort_reason=ctx.abort_reason)
        time.sleep(0.01)


@register_in(HANDLERS)
def return_on_abort(ctx, job):
    ctx.signal.wait(duration_s(ctx, job))


@register_in(HANDLERS)
def raise_on_abort(ctx, job):
    if ctx.signal.wait(duration_s(ctx, job)):
        raise RuntimeError("aborted")


@register_in(HANDLERS)
def checkpoint_and_hold(ctx, job):
    """Append this attempt's number to the list in the checkpoint."""
    earlier_attempts = ctx.resume or []
    save_checkpoint(ctx, [*earlier_attempts, f"{ctx.attempt} é"], flush=job.get("flush", False))
    record("checkpointed", **attempt_fields(ctx))
    hold(ctx, job)


def effects(ctx, job):
    """Record one or more side effects, each after a successful check, and yield their numbers."""
    deadline = time.monotonic() + duration_s(ctx, job)
    count = 0
    while count == 0 or time.monotonic() < deadline:
        checked_at = time.monotonic()
        ctx.check()
        count += 1
        record("effect", **attempt_fields(ctx), at=checked_at)
        yield count
        time.sleep(0.05)


@register_in(HANDLERS)
def work(ctx, job):
    for number in effects(ctx, job):
        if job.get("report_progress"):
            ctx.progress(number, text=ctx.token)


@register_in(HANDLERS)
def work_and_save(ctx, job):
    for number in effects(ctx, job):
        save_checkpoint(ctx, [ctx.attempt, number], flush=True)


@register_in(HANDLERS)
def work_and_fail(ctx, job):
    work(ctx, job)
    raise RuntimeError("this job always fails")


@register_in(HANDLERS)
def hold_gil(ctx, job):
    # PyDLL keeps the GIL during a call. Make only one call, or a heartbeat could begin a transaction between two.
    ctypes.PyDLL(None).usleep(round(duration_s(ctx, job) * 1_000_000))


@register_in(HANDLERS)
def hold_gil_and_check(ctx, job):
    """Hold the GIL, then call `ctx.check()` before any other thread can run."""
    default_interval = sys.getswitchinterval()
    sys.setswitchinterval(100)
    try:
        time.sleep(0.05)  # Threads that are already waiting for the GIL still use the old interval.
        hold_gil(ctx, job)
        ctx.check()
        record("check-passed", **attempt_fields(ctx))
    finally:
        sys.setswitchinterval(default_interval)


@register_in(HANDLERS)
def fork_in_handler(ctx, job):
    """Fork a child that leaves the handler as CONF["child_exit"] says."""
    child = os.fork()
    if child:
        record("child-ended", status=wait_for_child(child))
        return
    record("in-child", aborted=ctx.signal.is_set())
    if CONF["child_exit"] == "os._exit":
        os._exit(0)
    if CONF["child_exit"] == "sys.exit":
        sys.exit(7)


@register_in(HANDLERS)
def sleep_in_flask_app(ctx, job):
    import flask

    record("app", name=flask.current_app.name, **attempt_fields(ctx))
    sleep(ctx, job)


def make_handler(job):
    """Wrap the job's handler so that it records its start and end."""

    def handler(ctx):
        record("start", **attempt_fields(ctx), reason=ctx.reason, fence=ctx.fence, resume=ctx.resume)
        record_effect_unless_aborted(ctx)
        pids_with_started_handler.add(real_getpid())
        how = "returned"
        try:
            HANDLERS[job["do"]](ctx, job)
        except BaseException as error:
            how = type(error).__name__
            raise
        finally:
            record_effect_unless_aborted(ctx)
            record("end", **attempt_fields(ctx), how=how, abort_reason=ctx.abort_reason)

    return handler


# The scheduler and its commands


def add(scheduler, job):
    test_fields = ("do", "every_ms", "handler", "seconds", "flush", "report_progress")
    options = {name: value for name, value in job.items() if name not in test_fields}
    if job.get("handler"):
        scheduler.handler(options.pop("name"), **options)(make_handler(job))
    else:
        scheduler.add(make_handler(job), leaselib.Every(timedelta(milliseconds=job["every_ms"])), **options)


def prepend_to_redis_script(lua):
    from leaselib.stores.redis import _script

    text = lua.encode() + _script.text_and_digest()[0]
    digest = hashlib.sha1(text).hexdigest().encode()
    _script.text_and_digest = lambda: (text, digest)


def build(**options):
    """Prepare this process and return the configured scheduler, not yet started."""
    logging.basicConfig(level=logging.WARNING)
    os.fdatasync = lambda file: None  # No test simulates a power failure, and a slow disk would break time bounds.
    if "before_scripts" in CONF:
        prepend_to_redis_script(CONF["before_scripts"])
    if "patch_identity" in CONF:  # Imitate containers, which can share a host name and a process ID.
        socket.gethostname = lambda: "box"
        os.getpid = lambda: 1

    scheduler = leaselib.Scheduler(CONF["url"], **CONF["options"], **options)
    for name in EVENT_NAMES:
        scheduler.on(name, record_event)
    if "record_alerts" in CONF:
        scheduler.on_problem(lambda subject, text: record("alert", subject=subject))
    for job in CONF["jobs"]:
        add(scheduler, job)
    return scheduler


def slow_down_disk(seconds):
    os.fdatasync = lambda file: time.sleep(seconds)


COMMANDS = {
    "add": lambda scheduler, command: add(scheduler, command["job"]),
    "remove": lambda scheduler, command: scheduler.remove(command["name"]),
    "unblock": lambda scheduler, command: unblocked_jobs.add(command["name"]),
    "stop": lambda scheduler, command: scheduler.stop(command.get("timeout")),
    "start": lambda scheduler, command: scheduler.start().runner,
    "slow-down-disk": lambda scheduler, command: slow_down_disk(command["seconds"]),
    "health": lambda scheduler, command: dataclasses.asdict(scheduler.health()),
}


def serve_commands(scheduler):
    # Read the descriptor directly. A daemon thread that holds the lock of sys.stdin crashes the interpreter's exit.
    incomplete_line = b""
    while data := os.read(0, 65536):
        lines = (incomplete_line + data).split(b"\n")
        incomplete_line = lines.pop()
        for command in map(json.loads, lines):
            try:
                answer = COMMANDS[command["do"]](scheduler, command)
            except BaseException as error:
                answer = f"{type(error).__name__}: {error}"
            record("answer", id=command["id"], answer=answer)


# Scenarios for the main thread. All except `forever` begin once a handler is running.


def wait_for_handler():
    wait_for(lambda: real_getpid() in pids_with_started_handler)


def wait_for_child(pid):
    return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])


@register_in(SCENARIOS)
def forever(scheduler):
    """Call `run_forever()`. Record `up` once it handles signals, so that SIGTERM then gives exit status 0."""
    initial_handler = signal.getsignal(signal.SIGTERM)

    def record_up():
        wait_for(lambda: signal.getsignal(signal.SIGTERM) is not initial_handler)
        record("up", runner=scheduler.runner)

    threading.Thread(target=record_up, daemon=True).start()
    scheduler.run_forever()


@register_in(SCENARIOS)
def end(scheduler):
    pass


@register_in(SCENARIOS)
def stop_and_end(scheduler):
    started_at = time.monotonic()
    result = scheduler.stop()
    record("stopped", result=result, seconds=time.monotonic() - started_at)


@register_in(SCENARIOS)
def end_with_serving_thread(scheduler):
    """Once two workers exist, leave a non-daemon thread running until the test unblocks "exit"."""
    wait_for(lambda: sum(thread.name.startswith("leaselib-worker") for thread in threading.enumerate()) >= 2, 20)
    threading.Thread(target=wait_for, args=(lambda: "exit" in unblocked_jobs, 60)).start()


@register_in(SCENARIOS)
def fork_and_end(scheduler):
    child = os.fork()
    if child:
        record("forked", children=[child])


@register_in(SCENARIOS)
def fork_workers(scheduler):
    """Fork children that only wait for SIGTERM, like the workers of a pre-fork server."""
    children = []
    record("forking")
    for _ in range(CONF["children"]):
        child = os.fork()
        if not child:
            signal.signal(signal.SIGTERM, lambda *_: sys.exit())
            while True:
                signal.pause()
        children.append(child)
    record("forked", children=children)
    scheduler.run_forever()


@register_in(SCENARIOS)
def fork_repeatedly(scheduler):
    """Fork short-lived children, which report any inherited state and then exit in one of three ways."""
    import psutil  # Other scenarios also run on interpreters that lack it.

    exits = [lambda: os._exit(0), scheduler.stop, lambda: None]
    store_file = CONF["store_file"]
    for number in range(CONF["children"]):
        child = os.fork()
        if not child:
            opened = [file for file in psutil.Process().open_files() if store_file and store_file in file.path]
            # The store's pins are the only read-only descriptors besides that of the -wal file, and must stay open.
            files = [file.path for file in opened if file.mode != "r" or file.path.endswith("-wal")]
            if files or scheduler.runner is not None or scheduler.running:
                record("inherited", files=files, runner=scheduler.runner, running=str(scheduler.running))
            exits[number % len(exits)]()
            return
        status = wait_for_child(child)
        if status:
            record("child-failed", status=status, number=number)
    record("forks-done", runner=scheduler.runner)
    scheduler.run_forever()


@register_in(SCENARIOS)
def run_subprocesses(scheduler):
    """Run two commands that pause between fork and exec, and record the descriptors that they inherit."""
    for _ in range(2):
        listing = subprocess.check_output(
            ["ls", "-l", "/proc/self/fd/"], preexec_fn=lambda: time.sleep(0.6), close_fds=False, text=True
        )
        record("subprocess-ended", descriptors=listing)
    scheduler.run_forever()


def multiprocessing_target():
    if CONF["method"] != "fork":
        build().start()
    wait_for_handler()
    record("target-end")


@register_in(SCENARIOS)
def run_multiprocessing_child(scheduler):
    child = multiprocessing.get_context(CONF["method"]).Process(target=multiprocessing_target)
    child.start()
    child.join(20)
    record("child-ended", status=child.exitcode, child=child.pid)


# Entry points


def make_app():
    """Return a Flask application and start its scheduler."""
    import flask

    app = flask.Flask("leaselib_test_app")
    scheduler = build(around=app.app_context).start()
    record("up", runner=scheduler.runner)
    return app


def freeze_modules(names):
    """Import modules and hide them from the garbage collector, which would scan them again when each fork exits.

    Call this before the scheduler exists, so that an exiting fork still finalizes the scheduler and its connections.
    """
    for name in names:
        importlib.import_module(name)
    gc.freeze()


def main():
    if "frozen_modules" in CONF:
        freeze_modules(CONF["frozen_modules"])
    scheduler = build()
    threading.Thread(target=serve_commands, args=(scheduler,), daemon=True).start()
    with contextlib.suppress(KeyboardInterrupt):
        scheduler.start()
        if CONF["then"] != "forever":
            wait_for_handler()
        SCENARIOS[CONF["then"]](scheduler)
    record("main-end")


if __name__ == "__main__":
    main()
