"""What `subprocess=True` refuses, and how it behaves in a simulation. `tests/system/subprocess_option` has children."""

import os
from contextlib import nullcontext
from functools import partial

import flask
import pytest

from leaselib import ConfigurationError, Every, RunContext, Scheduler
from leaselib.integrations.flask import Jobs
from leaselib.testing import Simulation


def named(ctx): ...
def optional(limit=5, ctx=None): ...
def annotated(run: RunContext): ...
def process_id():
    return os.getpid()


def create_jobs(**options):
    app = flask.Flask(__name__)
    app.config.update({"LEASELIB_URL": "memory://"} | {f"LEASELIB_{name.upper()}": options[name] for name in options})
    return Jobs(app)


REGISTRATIONS = {
    "handler": lambda scheduler, func, **options: scheduler.handler("job", **options)(func),
    "add": lambda scheduler, func, **options: scheduler.add(func, Every(minutes=1), name="job", **options),
}
each_registration = pytest.mark.parametrize("register", REGISTRATIONS.values(), ids=REGISTRATIONS)
each_scheduler = pytest.mark.parametrize("create", [partial(Scheduler, "memory://"), create_jobs], ids=["own", "flask"])


@each_scheduler
@each_registration
@pytest.mark.parametrize("func", [named, optional, annotated, partial(optional, 3)])
def test_function_with_ctx_is_refused_with_a_pointer_to_ctx_call(create, register, func):
    with pytest.raises(ConfigurationError, match=r"cannot take ctx.*ctx\.call\(\)"):
        register(create(), func, subprocess=True)


@each_scheduler
@each_registration
def test_function_with_ctx_must_override_the_default(create, register):
    with pytest.raises(ConfigurationError, match="set subprocess=False"):
        register(create(subprocess=True), named)
    assert register(create(subprocess=True), named, subprocess=False) is named


@each_registration
@pytest.mark.parametrize(("func", "around"), [(lambda: None, None), (process_id, lambda: nullcontext(1))])
def test_function_or_around_that_cannot_be_imported_is_refused(register, func, around):
    with pytest.raises(ConfigurationError, match="at the top level of a module"):
        register(Scheduler("memory://"), func, subprocess=True, around=around)


def test_simulation_calls_the_function_in_its_own_process():
    scheduler = Scheduler("memory://", subprocess=True)
    scheduler.handler(process_id)
    with Simulation(scheduler) as simulation:
        job = scheduler.enqueue(process_id)
        simulation.advance(10)
    assert simulation.store.runs(job)[0].result == os.getpid()
