"""Read the signature of a user's function, with its annotations as text.

Annotations may use names that are imported under TYPE_CHECKING or by `lazy import`. Python evaluates annotations even
when it is asked for their text, which would run a lazy import too early. So this module inspects a copy of the
function, whose annotations are text already.
"""

from __future__ import annotations

import inspect
import re
from annotationlib import Format, call_annotate_function, get_annotations
from collections.abc import Callable
from functools import partial
from inspect import Signature
from types import FunctionType, MethodType
from typing import Any

CONTEXT_CLASS = "RunContext"


def signature_of(func: Callable[..., Any], *, follow_wrapped: bool = True) -> Signature:
    """Return a function's signature. In its annotations, the run context has the name `CONTEXT_CLASS`."""
    copy = _with_text_annotations(func)
    return inspect.signature(copy, follow_wrapped=follow_wrapped, annotation_format=Format.STRING)


def _with_text_annotations(func: Callable[..., Any]) -> Callable[..., Any]:
    """Copy a function, method or partial, and whatever it wraps. Return any other callable unchanged."""
    copy: Callable[..., Any]
    if type(func) is MethodType:
        return MethodType(_with_text_annotations(func.__func__), func.__self__)
    if type(func) is partial:
        copy = partial(_with_text_annotations(func.func), *func.args, **func.keywords)
    elif type(func) is FunctionType:
        copy = FunctionType(func.__code__, {}, func.__name__, func.__defaults__, func.__closure__, func.__kwdefaults__)
        module = getattr(inspect.unwrap(func), "__globals__", {})
        copy.__annotations__ = {name: _without_aliases(text, module) for name, text in _annotations(func).items()}
    else:
        return func
    vars(copy).update(vars(func))
    if "__wrapped__" in vars(copy):
        vars(copy)["__wrapped__"] = _with_text_annotations(vars(copy)["__wrapped__"])
    return copy


def _annotations(func: FunctionType) -> dict[str, str]:
    """Return a function's annotations as text, and hide its module's lazy imports from them."""
    annotate = func.__annotate__
    if not isinstance(annotate, FunctionType):  # For example, under `from __future__ import annotations`.
        return get_annotations(func, format=Format.STRING)
    module = annotate.__globals__.copy()
    loaded = {name: value for name, value in module.items() if type(value).__name__ != "lazy_import"}
    annotate = FunctionType(annotate.__code__, loaded, None, annotate.__defaults__, annotate.__closure__)
    return call_annotate_function(annotate, Format.STRING, owner=func)


def _without_aliases(annotation: str, module: dict[str, Any]) -> str:
    """Replace each name that the module has given to the run context, as by `import RunContext as Run`."""

    def original_name(word: re.Match[str]) -> str:
        value = module.get(word[0])
        # `isinstance` would make a proxy, such as Django's lazy settings, load its object.
        is_context = issubclass(type(value), type) and getattr(value, "__name__", None) == CONTEXT_CLASS
        return CONTEXT_CLASS if is_context else word[0]

    return re.sub(r"\w+", original_name, annotation)
