"""Decide which parameter of a handler receives the run context. These functions neither call the handler nor log."""

from collections.abc import Callable, Collection, Mapping
from functools import partial
from inspect import Parameter, Signature
from typing import Any, NamedTuple

from leaselib._jobs.config.callables import describe
from leaselib._jobs.config.signatures import CONTEXT_CLASS, signature_of
from leaselib.errors import ConfigurationError

_CONTEXT_NAMES = ("ctx", "context")
_KEYWORD_KINDS = (Parameter.POSITIONAL_OR_KEYWORD, Parameter.KEYWORD_ONLY)
_POSITIONAL_KINDS = (Parameter.POSITIONAL_ONLY, Parameter.POSITIONAL_OR_KEYWORD)
_VARIADIC_KINDS = (Parameter.VAR_POSITIONAL, Parameter.VAR_KEYWORD)


class Placement(NamedTuple):
    """Where the context goes in a call. By default it is not passed.

    Attributes:
        position: The context's index among the positional arguments, if it is one of them.
        keywords: The keyword arguments that receive the context.
    """

    position: int | None = None
    keywords: tuple[str, ...] = ()

    def args(self, context: object, given: tuple[Any, ...]) -> tuple[Any, ...]:
        """Return the positional arguments of a call, including the context if it is one of them."""
        if self.position is None:
            return given
        return (*given[: self.position], context, *given[self.position :])

    def kwargs(self, context: object, given: Mapping[str, Any]) -> dict[str, Any]:
        """Return the keyword arguments of a call, including the context if it is passed by keyword."""
        return {**given, **dict.fromkeys(self.keywords, context)}


def place_alone(func: Callable[..., Any], *, is_stored: bool) -> Placement:
    """Place the context for a job that has no arguments, or raise ConfigurationError if the function needs some.

    def job(limit=5, ctx=None)  ->  job(ctx=context)  It has a parameter named ctx, or a bare `context`.
    def job(run: RunContext)    ->  job(context)      Its one required parameter is annotated, or is named like `_`.
    def job(shop)               ->  an error          Its argument was probably forgotten.
    def job(limit=5)            ->  job()             Its optional parameters have their own purpose.
    def job(ctx, shop)          ->  an error
    def job(context=None)       ->  job() if the job is stored, because the handler's other jobs may fill the parameter.
                                    In code, nothing else fills it, so it receives the context.
    """
    signature = _deciding_signature(func)
    if signature is None:
        return Placement()
    parameters = list(signature.parameters.values())
    context_keywords = _free_context_keywords(func, parameters)
    is_given_no_arguments = not is_stored and not isinstance(func, partial)
    has_other_context = any(map(_is_context, parameters))
    if is_given_no_arguments and not has_other_context and any(map(_is_optional_context, parameters)):
        context_keywords = ("context",)
    if context_keywords:
        placement = Placement(keywords=context_keywords)
    elif _needs_positional_argument(signature):
        placement = Placement(position=0)
    else:
        placement = Placement()
    if problem := _mismatch(signature, placement, arg_count=0, keywords=()):
        raise ConfigurationError(
            f"A handler takes one argument, the context, or none, but {describe(func)} needs more ({problem}). "
            "Pass the others with kwargs={...}, or bind them with functools.partial."
        )
    # A decorator whose wrapper takes only *args rejects the keyword, so pass the context as the first argument.
    if context_keywords and _wrapper_rejects(func, context_keywords):
        placement = Placement(position=0, keywords=context_keywords[1:])
    if placement.position == 0 and parameters[0].name not in context_keywords:
        _check_takes_context(func, parameters[0])
    return placement


def place_among(func: Callable[..., Any], arg_count: int, keywords: Collection[str]) -> Placement:
    """Place the context among a job's arguments, or raise ConfigurationError if they do not match the function.

    The context goes to the first parameter that is named or annotated for it, and that no keyword argument fills.
    An ordinary parameter never receives the context, which would hide a forgotten argument.

    def job(ctx, shop), args=["a"]              ->  job(context, "a")
    def job(shop, ctx), kwargs={"shop": "a"}    ->  job(shop="a", ctx=context)
    def job(context), kwargs={"context": "a"}   ->  job(context="a")
    def job(run, shop), args=["a"]              ->  an error
    """
    signature = _deciding_signature(func)
    if signature is None:
        return Placement()
    parameters = list(signature.parameters.values())
    index = _context_index(func, parameters, keywords)
    if index is None:
        placement = Placement()
    elif parameters[index].kind in _POSITIONAL_KINDS and index <= arg_count:  # The job's args reach this position.
        placement = Placement(position=index)
    else:
        placement = Placement(keywords=(parameters[index].name,))
    if problem := _mismatch(signature, placement, arg_count, keywords):
        raise ConfigurationError(
            f"args and kwargs do not match the handler {describe(func)}: {problem}. They must fill its "
            f"parameters, except for one named ctx, which receives the context."
        )
    return placement


def positional_names(func: Callable[..., Any], arg_count: int, keywords: Collection[str]) -> tuple[str, ...]:
    """Return the names under which to store positional arguments, or raise TypeError if a job cannot make the call.

    def job(ctx, shop)                       ("a")       ->  shop
    def job(shop, run: RunContext, day)      ("a", 1)    ->  shop, day
    def job(template, context, subject="")   ("a", {})   ->  an error, because {} may be meant for `context`
    """
    signature = _deciding_signature(func) or Signature()
    parameters = list(signature.parameters.values())
    index = _context_index(func, parameters, keywords)
    if index is not None:
        context = parameters.pop(index)
        is_reached = index < arg_count and context.kind in _POSITIONAL_KINDS
        is_leading_ctx = index == 0 and context.name == "ctx" and context.annotation is Parameter.empty
        if is_reached and not (is_leading_ctx or _is_annotated_as_context(context)):
            raise TypeError(
                f"{context.name!r} may or may not be the run's context, so annotate it as RunContext, or pass the "
                "arguments from there on by name"
            )
    signature.replace(parameters=parameters).bind(*[None] * arg_count, **dict.fromkeys(keywords))
    filled = parameters[:arg_count]
    if any(parameter.kind not in _KEYWORD_KINDS for parameter in filled):
        raise TypeError("arguments are stored by name, so replace *args or / with ordinary parameters")
    names = tuple(parameter.name for parameter in filled)
    all_names = (*names, *keywords)
    if names and _mismatch(_outer_signature(func), place_among(func, 0, all_names), 0, all_names):
        raise TypeError("a job passes its arguments by name, so let the decorator's wrapper take (*args, **kwargs)")
    return names


def asks_for_context(func: Callable[..., Any]) -> bool:
    """Return whether a function has a parameter that is named or annotated for the context."""
    signature = _deciding_signature(func)
    return signature is not None and any(map(_is_context, signature.parameters.values()))


def has_required_parameters(func: Callable[..., Any]) -> bool:
    """Return whether a function needs a positional argument, which can be the context if the job has no kwargs."""
    signature = _deciding_signature(func)
    return signature is not None and _needs_positional_argument(signature)


def _context_index(func: Callable[..., Any], parameters: list[Parameter], keywords: Collection[str]) -> int | None:
    """Return the index of the first parameter that asks for the context, and that no keyword argument fills."""
    taken = {*keywords, *_partial_keywords(func)}
    for index, parameter in enumerate(parameters):
        if _is_context(parameter) and parameter.name not in taken and parameter.kind not in _VARIADIC_KINDS:
            return index
    return None


def _free_context_keywords(func: Callable[..., Any], parameters: list[Parameter]) -> tuple[str, ...]:
    """Return the parameters that are named for the context, can be passed by keyword and are not bound yet."""
    names = []
    for parameter in parameters:
        if parameter.name not in _CONTEXT_NAMES or parameter.kind not in _KEYWORD_KINDS:
            continue
        if _is_context(parameter) and parameter.name not in _partial_keywords(func):
            names.append(parameter.name)
    return tuple(names)


def _check_takes_context(func: Callable[..., Any], first: Parameter) -> None:
    if not _is_context(first) and not first.name.startswith("_"):  # As in `lambda _: ...`.
        raise ConfigurationError(
            f"The handler {describe(func)} needs an argument. Pass kwargs={{{first.name!r}: ...}}. If that parameter "
            "is for the run context, name it ctx."
        )


def _mismatch(signature: Signature, placement: Placement, arg_count: int, keywords: Collection[str]) -> str | None:
    """Return why a call with the context and such arguments would not fit the signature, or None if it fits."""
    try:
        signature.bind(*placement.args(None, (None,) * arg_count), **placement.kwargs(None, dict.fromkeys(keywords)))
    except TypeError as error:
        return str(error)
    return None


def _is_context(parameter: Parameter) -> bool:
    if parameter.name == "ctx" or _is_annotated_as_context(parameter):
        return True
    # With a default or another annotation, it is the application's own, such as the context of a template.
    return parameter.name == "context" and parameter.default is parameter.annotation is Parameter.empty


def _is_annotated_as_context(parameter: Parameter) -> bool:
    return CONTEXT_CLASS in str(parameter.annotation)


def _is_optional_context(parameter: Parameter) -> bool:
    """Return whether a parameter is `context=None`, without an annotation."""
    is_unannotated = parameter.annotation is Parameter.empty
    can_be_passed = parameter.kind in _KEYWORD_KINDS
    return parameter.name == "context" and parameter.default is None and is_unannotated and can_be_passed


def _needs_positional_argument(signature: Signature) -> bool:
    return any(
        one.default is Parameter.empty and one.kind in _POSITIONAL_KINDS for one in signature.parameters.values()
    )


def _partial_keywords(func: Callable[..., Any]) -> Collection[str]:
    """Return the keywords that `functools.partial` has bound. They remain in the signature, as optional parameters."""
    return func.keywords if isinstance(func, partial) else ()


def _deciding_signature(func: Callable[..., Any]) -> Signature | None:
    """Return the signature that decides which arguments to pass, or None for a builtin that has none.

    Under `functools.wraps`, a wrapper with *args or **kwargs forwards its arguments, so the wrapped function decides.
    Any other wrapper decides itself, because it may supply arguments such as a database session.
    """
    try:
        wrapped = signature_of(func)
    except TypeError, ValueError:
        return None
    outer = _outer_signature(func)
    forwards = any(parameter.kind in _VARIADIC_KINDS for parameter in outer.parameters.values())
    return wrapped if forwards else outer


def _outer_signature(func: Callable[..., Any]) -> Signature:
    """Return the signature of a function's outermost wrapper, or its own if it has no wrapper."""
    try:
        return signature_of(func, follow_wrapped=False)
    except TypeError, ValueError:  # The wrapper is written in C, as lru_cache's is.
        return signature_of(func)


def _wrapper_rejects(func: Callable[..., Any], keywords: tuple[str, ...]) -> bool:
    parameters = _outer_signature(func).parameters.values()
    return not any(parameter.kind is Parameter.VAR_KEYWORD or parameter.name in keywords for parameter in parameters)
