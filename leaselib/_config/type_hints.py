"""Decide whether a parameter's annotation rules out the run context. In doubt, it does not."""

from __future__ import annotations

import inspect
import typing
from collections.abc import Callable
from functools import partial
from types import SimpleNamespace, UnionType
from typing import Any, Union, get_args, get_origin, get_type_hints


def excludes_context(annotation: object, func: Callable[..., Any]) -> bool:
    """Return whether an annotation in a function's signature allows only classes other than `RunContext`."""
    if annotation is inspect.Parameter.empty or "RunContext" in str(annotation):
        return False
    while isinstance(func, partial):
        func = func.func
    # Fall back on the names in `typing`, because modules often import names such as Mapping only under TYPE_CHECKING.
    namespace = vars(typing) | getattr(inspect.unwrap(func), "__globals__", {})
    only_this_parameter = SimpleNamespace(__annotations__={"parameter": annotation})
    try:
        hint = get_type_hints(only_this_parameter, namespace, {})["parameter"]
    except Exception:  # noqa: BLE001  An annotation can be any expression, and an unknown name can be an alias.
        return False
    alternatives = get_args(hint) if get_origin(hint) in (Union, UnionType) else (hint,)
    return all(_is_other_class(get_origin(one) or one) for one in alternatives)


def _is_other_class(hint: object) -> bool:
    if not isinstance(hint, type):
        return False
    # Compare names, because typing_extensions has its own Any and Protocol, and RunContext is in a higher layer.
    ancestors = {ancestor.__name__ for ancestor in hint.__mro__}
    return hint is not object and ancestors.isdisjoint({"Any", "Protocol", "RunContext"})
