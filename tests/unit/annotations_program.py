"""Evaluate the annotations of the public objects in the modules given as arguments, and print the objects' names."""

import functools
import importlib
import inspect
import sys
import typing


def inspect_module(module):
    typing.get_type_hints(module)
    defined = [name for name, value in vars(module).items() if getattr(value, "__module__", None) == module.__name__]
    for name in getattr(module, "__all__", defined):
        if not name.startswith("_"):
            inspect_object(f"{module.__name__}.{name}", getattr(module, name))


def inspect_object(path, value):
    if isinstance(value, property):
        value = value.fget
    elif isinstance(value, functools.cached_property):
        value = value.func
    if not (inspect.isclass(value) or inspect.isroutine(value)):
        return
    if not (getattr(value, "__module__", None) or "").startswith("leaselib"):
        return
    typing.get_type_hints(value)
    if inspect.isclass(value):
        # Python has no signature for a class that inherits the constructor of a built-in exception or of `dict`.
        if inspect.isfunction(value.__init__) or not issubclass(value, BaseException | dict):
            inspect.signature(value)
        for name, member in inspect.getmembers(value):
            is_public = not name.startswith("_") or name.endswith("__")
            if is_public and not inspect.isclass(member):
                inspect_object(f"{path}.{name}", member)
    else:
        for variant in (value, *typing.get_overloads(value)):
            inspect.signature(variant)
            typing.get_type_hints(variant)
    print(path)


def main():
    for name in sys.argv[1:]:
        inspect_module(importlib.import_module(name))
