"""Find the places in the package that build the guard of a conditional update, watch them, and weaken them."""

import ast
import contextlib
import functools
import sys
from pathlib import Path
from typing import NamedTuple
from unittest import mock

import leaselib
from leaselib._leases.job_facts import JobFacts
from leaselib._leases.requests import UpdateJobMetadata
from leaselib._operations.updates import Change


class Site(NamedTuple):
    """A call that builds a guard or passes one on."""

    function: str
    file: str
    line: int


class _SeenKey(str):
    """A key that an earlier site has put into a guard."""


def _has_guard(node):
    if not isinstance(node, ast.Call):
        return False
    name = ast.unparse(node.func)
    if name in ("UpdateJobMetadata", "UpdateJobMetadata.of"):
        return len(node.args) + len(node.keywords) > 2 or any(isinstance(one, ast.Starred) for one in node.args)
    return name == "Change" or name.endswith(".expected")


def _functions(nodes, prefix=""):
    for node in nodes:
        if isinstance(node, ast.ClassDef):
            yield from _functions(node.body, f"{node.name}.")
        elif isinstance(node, ast.FunctionDef):
            yield prefix + node.name, node


@functools.cache
def sites_by_line():
    """Return the site that each file name and line belongs to."""
    sites = {}
    for path in sorted(Path(leaselib.__file__).parent.rglob("*.py")):
        text = path.read_text(encoding="utf-8")
        if not any(word in text for word in ("UpdateJobMetadata", "Change(", ".expected(")):
            continue
        for name, function in _functions(ast.parse(text).body):
            for call in filter(_has_guard, ast.walk(function)):
                for line in range(call.lineno, call.end_lineno + 1):
                    sites.setdefault((str(path), line), Site(name, path.name, call.lineno))
    return sites


@contextlib.contextmanager
def watched(is_unlisted=lambda site, key: False):
    """Yield a dictionary that collects the keys that each site adds to guards. Some of them can be removed instead."""
    added = {}

    def visit(guard):
        caller = sys._getframe(2)
        site = sites_by_line().get((caller.f_code.co_filename, caller.f_lineno))
        if site is None or guard is None:
            return guard
        new_keys = {key for key in guard if not isinstance(key, _SeenKey)}
        added.setdefault(site, set()).update(map(kind_of, new_keys))
        removed = {key for key in new_keys if is_unlisted(site, kind_of(key))}
        return {_SeenKey(key): value for key, value in guard.items() if key not in removed}

    expected_of, update_of, new_change = JobFacts.expected, UpdateJobMetadata.of, Change.__new__

    def create_update(job, changes, expected=None):
        return update_of(job, changes, visit(expected))

    def create_change(cls, changes, expected):
        return new_change(cls, changes, visit(expected))

    with (
        mock.patch.object(JobFacts, "expected", lambda facts, *keys: visit(expected_of(facts, *keys))),
        mock.patch.object(UpdateJobMetadata, "of", create_update),
        mock.patch.object(Change, "__new__", create_change),
    ):
        yield added


def kind_of(key):
    """Return a key without the ID that follows a prefix such as `request:`."""
    return key.partition(":")[0]
