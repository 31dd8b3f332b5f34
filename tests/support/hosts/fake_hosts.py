"""Stand-ins for the call stacks, modules and objects by which leaselib recognizes a host."""

import sys
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from types import ModuleType

import pytest

from leaselib._system.hosts import internals
from leaselib._system.process import registry


def call_through(stack, function, /, **variables):
    """Call a function from frames such as `"package.module:outer package.module:inner"`, which have these variables."""
    for entry in reversed(stack.split()):
        module, name = entry.split(":")
        namespace = {"__name__": module, "callee": function}
        exec(f"def caller({', '.join(variables)}): return callee()", namespace)
        caller = namespace["caller"]
        caller.__code__ = caller.__code__.replace(co_name=name)
        function = partial(caller, **variables)
    return function()


def in_thread(function, *arguments):
    """Return the result of a call in another thread."""
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(function, *arguments).result()


def class_of(module, *bases, name="Host", **attributes):
    """Return a class that appears to be defined in a module."""
    return type(name, bases, {"__module__": module, **attributes})


class FakeHost:
    """Changes what a process has imported, until the end of a test."""

    def __init__(self, monkeypatch):
        self._monkeypatch = monkeypatch

    def load(self, name, /, **attributes):
        module = ModuleType(name)
        vars(module).update(attributes)
        self._monkeypatch.setitem(sys.modules, name, module)
        return module

    def unload(self, *names):
        for name in names:
            self._monkeypatch.delitem(sys.modules, name, raising=False)

    def set_command(self, command):
        self._monkeypatch.setattr(sys, "argv", command.split())


@pytest.fixture
def fake_host(monkeypatch):
    """A process that has no schedulers, and has not yet warned about any host."""
    monkeypatch.setattr(internals, "_reported", set())
    monkeypatch.setattr(registry, "schedulers", registry.WeakRegistry())
    return FakeHost(monkeypatch)
