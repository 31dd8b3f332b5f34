"""Register deliberate bugs.

A target is a name such as `_engine.core.coordinator:Coordinator.stop`. It is resolved when the bug is installed, so a
change in the product fails only the affected bugs.
"""

import hashlib
import inspect
import pkgutil
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from types import CodeType

import pytest


@dataclass(frozen=True)
class Bug:
    """A change to the product. Each of the detectors must notice it."""

    name: str
    install: Callable[[pytest.MonkeyPatch], None]
    detectors: tuple


BUGS: dict[str, Bug] = {}


def _register(name, install, detectors):
    assert name not in BUGS, name
    BUGS[name] = Bug(name, install, detectors)


def bug(*detectors):
    """Register a function that installs a bug with the `MonkeyPatch` that it receives."""
    return lambda install: _register(install.__name__, install, detectors)


def wrapper(target, *detectors):
    """Register a function that is called in place of the target, with the original as its first argument."""

    def register(replacement):
        def install(patch):
            owner, attribute = _locate(target)
            original = getattr(owner, attribute)
            patch.setattr(owner, attribute, lambda *args, **kwargs: replacement(original, *args, **kwargs))

        _register(replacement.__name__, install, detectors)

    return register


def edit(name, target, original, replacement, *detectors):
    """Register a text replacement. See `edit_source`."""
    _register(name, lambda patch: edit_source(patch, target, original, replacement), detectors)


def edit_source(patch, target, original, replacement):
    """Replace a text in a Python function, or in the server-side code if the target is `lua` or `sql`."""

    def edited(source):
        assert original in source, f"{target} no longer contains {original!r}. Update the bug."
        return source.replace(original, replacement)

    if target == "lua":
        script = pkgutil.resolve_name("leaselib.stores.redis._script")
        text = edited(script.text_and_digest()[0].decode()).encode()
        patch.setattr(script, "text_and_digest", lambda: (text, hashlib.sha1(text).hexdigest().encode()))
    elif target == "sql":
        schema = pkgutil.resolve_name("leaselib.stores.postgres._schema")
        edited("".join(schema.load_migrations().values()))
        migrations = {number: sql.replace(original, replacement) for number, sql in schema.load_migrations().items()}
        patch.setattr(schema, "load_migrations", lambda: migrations)
    else:
        _edit_function(patch, target, edited)


def _locate(target):
    module, _, path = target.partition(":")
    owner, _, attribute = path.rpartition(".")
    return pkgutil.resolve_name(f"leaselib.{module}:{owner}"), attribute


def _edit_function(patch, target, edited):
    """Compile the function's module with the edit, and give the function its new code."""
    member = getattr(*_locate(target))
    function = inspect.unwrap(member.fget if isinstance(member, property) else member)
    path = Path(inspect.getfile(function))
    source = inspect.getsource(function)
    code = compile(path.read_text().replace(source, edited(source)), path, "exec", dont_inherit=True)
    new_code = next(inner for inner in _nested_code(code) if inner.co_qualname == function.__code__.co_qualname)
    patch.setattr(function, "__code__", new_code)


def _nested_code(code):
    for inner in code.co_consts:
        if isinstance(inner, CodeType):
            yield inner
            yield from _nested_code(inner)
