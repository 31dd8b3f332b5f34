"""Deferred annotations and inherited context variables do not affect jobs."""

import pytest

from tests.system.scripts import run_script

pytestmark = [pytest.mark.slow, pytest.mark.system]

UNDEFINED_ANNOTATIONS = """
import contextlib, functools

def handler(ctx: Missing) -> os.Missing: started.set()
def listener(event: Missing): pass
@contextlib.contextmanager
def around(ctx: Missing): yield
class Service:
    def method(self, ctx: Missing): pass

scheduler.on("success", listener)
scheduler.every(days=300, name="method")(Service().method)
scheduler.every(days=300, name="partial")(functools.partial(handler))
scheduler.every(days=300, name="work", around=around)(handler)
scheduler.start().run_now("work")
assert started.wait(20)
"""
INHERITED_CONTEXT = """
import contextvars
from tests.support.plugins.deprecations import raise_warnings

raise_warnings()
user = contextvars.ContextVar("user", default="nobody")
user.set("first-visitor")
scheduler.on("success", lambda event: (print(user.get()), started.set()))
scheduler.every(days=300, name="work")(lambda: print(user.get()))
scheduler.start().run_now("work")
assert started.wait(20)
"""


def test_annotations_are_not_evaluated(tmp_path):
    outcome = run_script(tmp_path, UNDEFINED_ANNOTATIONS)
    assert (outcome.status, outcome.runs) == (0, ["success"])


def test_handlers_and_listeners_inherit_no_context_variables(tmp_path, monkeypatch):
    monkeypatch.setenv("PYTHON_THREAD_INHERIT_CONTEXT", "1")  # This is the default of free-threaded builds.
    outcome = run_script(tmp_path, INHERITED_CONTEXT)
    assert outcome.output.split() == ["nobody", "nobody"]
