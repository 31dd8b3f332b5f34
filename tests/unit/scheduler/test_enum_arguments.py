"""A handler's parameter that is annotated with an enum gets its member."""

import enum
import functools
import sys
from collections.abc import Mapping, Sequence  # noqa: F401  The annotations as text use these.
from typing import TYPE_CHECKING, Annotated, Literal, NewType, NotRequired, Optional, TypedDict, TypeVar  # noqa: F401

import pytest

from leaselib import At, ConfigurationError, Scheduler
from leaselib.testing import Simulation

if TYPE_CHECKING:
    from shop import Customer


class Status(enum.StrEnum):
    PAID = "paid"
    OPEN = "open"


class Access(enum.IntFlag):
    READ = 1
    WRITE = 2


class Unset(enum.Enum):
    UNSET = 1


type Alias = Status | None
type Tree = Status | list[Tree]
type Maybe[T] = T | None
type Nested[T] = T | list[Nested[T]]
Renamed = NewType("Renamed", Status)
Bounded = TypeVar("Bounded", bound=Status)
PAID = Status.PAID


class Order(TypedDict):
    status: NotRequired[Status]
    parts: list[Order]


seen = []


def arrival(func, value):
    scheduler = Scheduler("memory://")
    scheduler.handler("job")(func)
    seen.clear()
    with Simulation(scheduler) as simulation:
        scheduler.enqueue("job", kwargs={"value": value})
        simulation.advance()
    (arrived,) = seen
    return arrived


def annotated_with(hint):
    def job(value):
        seen.append(value)

    job.__annotations__ = {"value": hint}
    return job


@pytest.mark.parametrize(
    ("hint", "value", "expected"),
    [
        ("Status", PAID, PAID),
        ("Status", "paid", PAID),
        ("Status", None, None),
        ("'Status'", PAID, PAID),
        ("Access", Access.READ | Access.WRITE, Access.READ | Access.WRITE),
        ("Unset", 1, Unset.UNSET),
        ("Status | None", PAID, PAID),
        ("Optional['Status']", PAID, PAID),
        ("Status | Access", Access.READ, Access.READ),
        ("Status | str", "other", "other"),
        ("int | Unset", 1, 1),
        ("Access | bool", True, True),
        ("Access | float", 1.0, 1.0),
        ("Maybe[Status]", PAID, PAID),
        ("Nested[Status]", [PAID], [PAID]),
        ("Renamed", PAID, PAID),
        ("Bounded", PAID, PAID),
        ("Order", {"status": PAID, "parts": [{"status": PAID}]}, {"status": PAID, "parts": [{"status": PAID}]}),
        ("dict[Access, int]", {"1": 2}, {Access.READ: 2}),
        ("Customer | Status", PAID, PAID),
        ("Customer | None", 7, 7),
        ("Annotated[Status, 'text']", PAID, PAID),
        ("Annotated[str, Status]", PAID, "paid"),
        ("Literal[Status.PAID]", PAID, PAID),
        ("Literal['Status']", "Status", "Status"),
        ("Alias", PAID, PAID),
        ("Tree", [PAID], [PAID]),
        ("Sequence[Status]", (PAID,), [PAID]),
        ("list[Status] | Status", PAID, PAID),
        ("tuple[Status, ...]", (PAID, PAID), [PAID, PAID]),
        ("tuple[str, Status]", ("paid", PAID), ["paid", PAID]),
        ("Mapping[Status, list[Access | None]]", {PAID: [Access.READ, None]}, {PAID: [Access.READ, None]}),
        ("frozendict[str, Status]", frozendict(a=PAID), {"a": PAID}),
        ("enum.StrEnum", PAID, "paid"),
        ("str", PAID, "paid"),
        ("the state of the invoice", "paid", "paid"),
    ],
)
def test_annotation_as_text(hint, value, expected):
    assert repr(arrival(annotated_with(hint), value)) == repr(expected)


def test_every_kind_of_callable():
    class Local(enum.StrEnum):
        PAID = "paid"

    def plain(ctx, value: Local, customer: Customer = None):
        seen.append(value)

    def variadic(**values: Local):
        seen.append(values["value"])

    @functools.wraps(plain)
    def wrapper(*args, **kwargs):
        plain(*args, **kwargs)

    class Mailer:
        Inner = Local

        def send(self, value: Inner):
            seen.append(value)

        def __call__(self, value: Local):
            seen.append(value)

    for func in (plain, variadic, wrapper, functools.partial(plain, customer=1), Mailer().send, Mailer()):
        assert arrival(func, Local.PAID) is Local.PAID


def test_lazy_import_runs_only_when_the_handler_is_called(tmp_path, monkeypatch):
    (tmp_path / "lazy_states.py").write_text("import enum\nState = enum.StrEnum('State', 'PAID')")
    monkeypatch.syspath_prepend(tmp_path)
    module, scheduler = {"__name__": "app"}, Scheduler("memory://")
    exec("lazy from lazy_states import State\ndef job(value: State): return value is State.PAID", module)
    scheduler.handler("job")(module["job"])
    with Simulation(scheduler) as simulation:
        name = scheduler.enqueue("job", kwargs={"value": "paid"})
        assert "lazy_states" not in sys.modules
        simulation.advance()
        assert scheduler.view(name).result is True
    del sys.modules["lazy_states"]


def test_value_without_a_member_is_refused_and_not_shown():
    with pytest.raises(ConfigurationError, match=r"'value' of .* must be a member of Status") as raised:
        arrival(annotated_with("list[Status | None]"), ["secret"])
    assert "secret" not in str(raised.value)


def test_member_of_an_enum_that_only_type_checkers_see_is_refused():
    with pytest.raises(ConfigurationError, match="outside TYPE_CHECKING"):
        arrival(annotated_with("Customer | None"), enum.StrEnum("Customer", "NEW").NEW)
    with pytest.raises(ConfigurationError, match="outside TYPE_CHECKING"):
        arrival(annotated_with("Collection[Status]"), [PAID])


def test_job_waits_for_an_instance_whose_enum_has_the_member():
    scheduler = Scheduler("memory://")
    scheduler.handler("job")(annotated_with("Status"))
    with Simulation(scheduler, raise_errors=False) as simulation:
        scheduler.store.put_job("one", "job", At(simulation.now), kwargs={"value": "refunded"})
        simulation.advance(minutes=5)
        view = scheduler.view("one")
        assert (view.last, "member of Status" in view.unrunnable) == (None, True)
