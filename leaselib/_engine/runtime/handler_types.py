"""How type checkers see a function that `@scheduler.handler` has given `enqueue` and `using`.

Only annotations use this module, so a program loads it only if it inspects them.
"""

from collections.abc import Callable
from datetime import datetime, timedelta
from typing import Any, Concatenate, Generic, ParamSpec, Protocol, TypeVar, Unpack, overload

from leaselib._jobs.config.options import StoredOptionsDict
from leaselib._util.validation import Duration
from leaselib.context import RunContext

P = ParamSpec("P")
F_co = TypeVar("F_co", covariant=True)


class _Options(StoredOptionsDict, total=False):
    delay: Duration
    at: datetime | None
    run_after: datetime | timedelta | None
    retention: Duration
    connection: Any
    using: str | None


class _CtxFirst(Protocol[P]):
    def __call__(self, ctx: RunContext, *args: P.args, **kwargs: P.kwargs) -> object: ...


class _CtxSecond(Protocol):
    def __call__(self, first: Any, /, ctx: RunContext, *args: Any, **kwargs: Any) -> object: ...


class _CtxThird(Protocol):
    def __call__(self, first: Any, second: Any, /, ctx: RunContext, *args: Any, **kwargs: Any) -> object: ...


class _CtxByKeyword(Protocol):
    def __call__(self, first: Any, /, *, ctx: RunContext) -> object: ...


class _Unrelated:
    """A parameter that accepts this class has no annotation that tells whether it is for the context."""


class _UntypedFirst(Protocol):
    def __call__(self, first: _Unrelated, /, *args: Any, **kwargs: Any) -> object: ...


_Unchecked = _CtxSecond | _CtxThird | _CtxByKeyword | _UntypedFirst


class _Enqueue(Protocol[F_co]):
    """Gives `enqueue` the function's parameters, without the context. The first overload that fits applies.

    A `ParamSpec` can drop only the first parameter, so the arguments are not checked if the context comes later.
    """

    @overload
    def __get__(self: _Enqueue[HandlerFunction[Any]], instance: Any, owner: Any, /) -> Callable[..., str]: ...
    @overload
    def __get__(self: _Enqueue[_CtxFirst[P]], instance: Any, owner: Any, /) -> Callable[P, str]: ...
    @overload
    def __get__(self: _Enqueue[_Unchecked], instance: Any, owner: Any, /) -> Callable[..., str]: ...
    @overload
    def __get__(
        self: _Enqueue[Callable[Concatenate[RunContext, P], object]], instance: Any, owner: Any, /
    ) -> Callable[P, str]: ...
    @overload
    def __get__(self: _Enqueue[Callable[P, object]], instance: Any, owner: Any, /) -> Callable[P, str]: ...
    @overload
    def __get__(self, instance: Any, owner: Any, /) -> Callable[..., str]: ...
    def function(self) -> F_co:
        """Make the protocol depend on the function's type."""


class Enqueuer(Generic[F_co]):  # noqa: UP046  An inferred variance would be invariant.
    """What `using` returns."""

    enqueue: _Enqueue[F_co]
    """Store a job that calls the handler with these arguments, and return its name. See `Scheduler.enqueue`."""

    def using(self, **options: Unpack[_Options]) -> Enqueuer[F_co]:
        """Give the options of `Scheduler.enqueue`, as in `send.using(delay="10min").enqueue(42)`."""
        raise NotImplementedError


class HandlerFunction(Enqueuer[F_co], Any):  # type: ignore[misc]
    """The function with both methods. Python has no intersection of types, so `Any` stands for the rest of it."""

    __call__: F_co
