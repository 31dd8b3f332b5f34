"""Read the signature of a user's function, with its annotations as text.

Annotations may use names that are imported under TYPE_CHECKING or by `lazy import`. Python evaluates annotations even
when it is asked for their text, which would run a lazy import too early. So this module inspects a copy of the
function, whose annotations are text already. Other callables, such as a class or a function under `lru_cache`, cannot
be copied, so their lazy imports still run.
"""

import ast
import inspect
import re
from annotationlib import Format, annotations_to_string, call_annotate_function, get_annotations
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from inspect import Parameter, Signature
from types import FunctionType, MethodType
from typing import Any

CONTEXT_CLASS = "RunContext"


def signature_of(func: Callable[..., Any], *, follow_wrapped: bool = True) -> Signature:
    """Return a function's signature, with its annotations as text.

    If the parameter `context` is annotated with an alias of the run context, its annotation becomes `CONTEXT_CLASS`.
    Other parameters are left alone, because the alias could be any word, as in `mode: Literal["Run", "Skip"]`.
    """
    copy = _with_text_annotations(func)
    try:
        signature = inspect.signature(copy, follow_wrapped=follow_wrapped, annotation_format=Format.STRING)
    except TypeError:  # This callable could not be copied, and has an annotation that Python cannot turn into text.
        signature = inspect.signature(copy, follow_wrapped=follow_wrapped, annotation_format=Format.FORWARDREF)
    parameters = dict(signature.parameters)
    if "context" in parameters and _has_alias_of_context(parameters["context"], _module_variables(func)):
        parameters["context"] = parameters["context"].replace(annotation=CONTEXT_CLASS)
        return signature.replace(parameters=list(parameters.values()))
    return signature


def _with_text_annotations(func: Callable[..., Any]) -> Callable[..., Any]:
    """Copy a function, method or partial, and do the same for what it wraps. Return any other callable unchanged."""
    copy: Callable[..., Any]
    if type(func) is MethodType:
        return MethodType(_with_text_annotations(func.__func__), func.__self__)
    if type(func) is partial:
        copy = partial(_with_text_annotations(func.func), *func.args, **func.keywords)
    elif type(func) is FunctionType:
        copy = FunctionType(func.__code__, {}, func.__name__, func.__defaults__, func.__closure__, func.__kwdefaults__)
        copy.__annotations__ = _annotations(func)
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
    with suppress(TypeError):  # Python cannot turn some expressions into text, such as an f-string or `**options`.
        return call_annotate_function(annotate, Format.STRING, owner=func)
    with suppress(OSError, SyntaxError, ValueError):  # The source is unavailable, or has changed.
        return _annotations_in_source(inspect.unwrap(func))
    with suppress(Exception):  # Annotations are the application's code. The parameters matter even without them.
        return annotations_to_string(call_annotate_function(annotate, Format.FORWARDREF, owner=func))
    return {}


def _annotations_in_source(func: FunctionType) -> dict[str, str]:
    """Return the annotations of a function's parameters as they are written in its file."""
    lines, _ = inspect.findsource(func)
    for node in ast.walk(ast.parse("".join(lines))):
        if isinstance(node, ast.FunctionDef) and node.name == func.__code__.co_name:
            first_line = node.decorator_list[0].lineno if node.decorator_list else node.lineno
            if first_line == func.__code__.co_firstlineno:
                parameters = [child for child in ast.iter_child_nodes(node.args) if isinstance(child, ast.arg)]
                return {one.arg: ast.unparse(one.annotation) for one in parameters if one.annotation is not None}
    raise ValueError(f"The file no longer defines {func.__name__}.")


def _has_alias_of_context(parameter: Parameter, module: dict[str, Any]) -> bool:
    """Return whether an annotation has the module's name for the run context, as after `import RunContext as Run`."""
    for name in re.findall(r"[\w.]+", str(parameter.annotation)):
        value: Any = module.get(name)
        # `isinstance` would make a proxy, such as Django's lazy settings, load its object.
        is_class = issubclass(type(value), type)
        if is_class and value.__name__ == CONTEXT_CLASS and value.__module__.partition(".")[0] == "leaselib":
            return True
    return False


def _module_variables(func: Callable[..., Any]) -> dict[str, Any]:
    """Return the variables of the module that defines a function, or the class of another callable."""
    func = inspect.unwrap(func)
    if isinstance(func, partial):
        return _module_variables(func.func)
    return getattr(func, "__globals__", None) or getattr(inspect.getmodule(func), "__dict__", {})
