"""Play seeds of a search in a tree, and print a JSON object with the lines that each seed has recorded.

Usage: python recorder.py TREE SEARCH MODULE SEED...

The tree may be older than this script. So the script imports from the project only after it has put the tree on the
path, and it wraps only those parts of the harness that the searches themselves use.
"""

import contextlib
import dataclasses
import importlib
import io
import json
import logging
import os
import random
import re
import sys
import time
import traceback
from collections.abc import Mapping
from pathlib import Path

PROCESS_ID = 4242
lines = []


def describe(value):
    """Return a value as ASCII text, in which «these marks» enclose the names that a refactoring may change."""
    if value is None or isinstance(value, str | int | float):
        return ascii(value)
    if hasattr(value, "_fields"):
        return _describe_fields(value, value._fields)
    if dataclasses.is_dataclass(value):
        return _describe_fields(value, [field.name for field in dataclasses.fields(value)])
    if isinstance(value, list | tuple):
        return f"[{', '.join(map(describe, value))}]"
    if isinstance(value, set | frozenset):
        return f"[{', '.join(sorted(map(describe, value)))}]"
    if isinstance(value, Mapping):
        return f"{{{', '.join(sorted(f'{key!a}: {describe(item)}' for key, item in value.items()))}}}"
    if isinstance(value, Exception):
        return f"«{type(value).__name__}»({str(value)!a}, «transient=»{getattr(value, 'transient', None)})"
    return ascii(value)


def _describe_fields(value, names):
    fields = ", ".join(f"«{name}=»{describe(getattr(value, name))}" for name in names)
    return f"«{type(value).__name__}»({fields})"


def record(at_ms, text):
    lines.append(f"{at_ms / 1000:.3f} {text}")


def after(owner, name, observe):
    """Call `observe` after each call of a function, with its result and its positional arguments."""
    original = getattr(owner, name)

    def observed(*arguments, **keywords):
        result = original(*arguments, **keywords)
        observe(result, *arguments)
        return result

    setattr(owner, name, observed)


def play_on_core(module, seeds):
    """Yield the lines of each seed of a search that uses the harness's `World`."""
    worlds = []

    def monotonic_ns(clock_id=None):
        # `Store.run_now()` stores what is left of its wait, which it measures in real time. So let real time follow the
        # virtual time, a thousand times slower. It must pass, or a request that no instance serves would wait forever.
        return worlds[-1].now_ms * 1_000 if worlds else 0

    time.monotonic_ns = time.clock_gettime_ns = monotonic_ns

    from leaselib import MemoryStore
    from tests.search.seeded_core.store import RecordingStore
    from tests.support.harness import START_MS, Instance, World
    from tests.support.harness.network import SentBatch

    def log(text):
        record(worlds[-1].now_ms - START_MS, text)

    def on_batch(_, batch):
        for sent in batch.requests:
            log(f"{sent.instance} sends {describe(sent.body)} on {batch.channel}, timeout {batch.timeout_ms} ms")

    def on_execute(responses, store, requests, *_):
        for request, response in zip(requests, responses, strict=True):
            log(f"store answers {describe(request)} with {describe(response)}")

    after(World, "__init__", lambda _, world, *__: worlds.append(world))
    after(SentBatch, "__init__", on_batch)
    after(MemoryStore, "execute", on_execute)
    after(RecordingStore, "execute", on_execute)
    after(Instance, "emit", lambda _, one, *__: log(f"{one.name} emits {describe(one.emitted[-1][1])}"))
    after(Instance, "warn", lambda _, one, message: log(f"{one.name} warns {message!a}"))
    after(Instance, "abort_attempt", lambda _, one, attempt: log(f"{one.name} aborts {attempt.record.token}"))
    logging.disable(logging.WARNING)  # The operator's actions log warnings.
    for seed in seeds:
        os.urandom = random._urandom = random.Random(seed).randbytes  # For the IDs that an operator's actions draw.
        result = importlib.import_module(module).run_seed(seed)
        for violation in getattr(result, "violations", ()):
            if violation.id == "crash":  # The seeded core catches exceptions.
                sys.exit(f"Seed {seed}: {violation}")
        yield lines.copy()
        lines.clear()
        worlds.clear()


def play_workday(seed):
    """Return the lines of a workday. A process can play only one, because its threads remain.

    Take the virtual threads and stores from the workday's modules, because their paths differ between commits.
    """
    from tests.search.workdays.plan import make_plan
    from tests.search.workdays.reminders.plan import FIRST_REMINDER_SEED, make_reminder_plan
    from tests.search.workdays.slow_store.plan import FIRST_SLOW_STORE_SEED, make_slow_store_plan
    from tests.search.workdays.world import KERNEL, SharedStore, World, now_ms

    def log_entry(entry):
        # An entry's `request` is the name of a class. The request itself has been recorded already.
        record(now_ms(), f"journal {describe({key: value for key, value in entry.items() if key != 'request'})}")

    def connect(shared, transmit):
        def observed(requests, execute):
            sender = KERNEL.current.process or "client"
            for request in requests:
                record(now_ms(), f"{sender} sends {describe(request)}")
            responses = transmit(requests, execute)
            for response in responses:
                record(now_ms(), f"{sender} receives {describe(response)}")
            return responses

        return original_connect(shared, observed)

    original_connect, SharedStore.connect = SharedStore.connect, connect
    after(World, "log", lambda entry, *_: log_entry(entry))
    if seed >= FIRST_SLOW_STORE_SEED:
        module, plan = "slow_store.program", make_slow_store_plan(seed)
    elif seed >= FIRST_REMINDER_SEED:
        module, plan = "reminders.program", make_reminder_plan(seed)
    else:
        module, plan = "program", make_plan(seed)
    program = importlib.import_module(f"tests.search.workdays.{module}")
    assert "leaselib" not in sys.modules, "The program must install virtual threads before leaselib is imported."
    program.virtual_threads.exit_process = lambda: None
    with contextlib.redirect_stdout(io.StringIO()) as output:
        program.main(str(seed), json.dumps(list(range(len(plan.actions)))))
    for entry in json.loads(output.getvalue()):
        if "ended_ms" in entry:  # The outcome of a call is added to its entry later.
            log_entry(entry)
    return lines


def check_imports(tree):
    """Exit if a module has come from elsewhere. An editable install supplies any module that the tree lacks."""
    for name, module in list(sys.modules.items()):
        file = getattr(module, "__file__", None)
        if name.partition(".")[0] in ("leaselib", "tests") and file and not Path(file).is_relative_to(tree):
            sys.exit(f"{name} was imported from {file}, which is not in {tree}.")


def main(tree, search, module, *seeds):
    sys.path[0] = tree
    seeds = list(map(int, seeds))
    os.getpid = lambda: PROCESS_ID
    traceback.StackSummary.format = lambda *_, **__: []  # Frames have paths, line numbers and private names.
    records = [play_workday(*seeds)] if search == "workdays" else list(play_on_core(module, seeds))
    check_imports(tree)
    version = re.compile(rf'(?<="){re.escape(sys.modules["leaselib"].__version__)}(?=\\*")')
    records = [[version.sub("VERSION", line) for line in recorded] for recorded in records]
    print(json.dumps(dict(zip(seeds, records, strict=True))), flush=True)
    os._exit(0)  # Do not wait for the virtual threads.


if __name__ == "__main__":
    main(*sys.argv[1:])
