"""The stores that tests run against, and the fixtures that provide them.

To run the contract and model suites on a new store, add it to `STORES`.

Tests move a store's time through `StoreClock`, never by sleeping. On a real server time also passes by itself, so
compare with the `now` of a response, or with readings taken before and after the call.
"""

import functools
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import Protocol

import pytest

from leaselib._util.clock import from_ms
from leaselib.stores._base import Store


class StoreClock(Protocol):
    """The store's clock, controlled by a test."""

    def advance(self, seconds: float) -> None:
        """Let time pass: move the wall clock and the monotonic clock forward."""

    def step(self, seconds: float) -> None:
        """Set the wall clock forward or back, without moving the monotonic clock."""

    def now(self) -> datetime:
        """Return the store's current time."""


@dataclass(frozen=True)
class StoreUnderTest:
    """A store and its clock. `connect(namespace)` returns another client of the same file or server."""

    store: Store
    clock: StoreClock
    connect: Callable[[str], Store]


CONTRACT_FOLDERS = ("contract", "lease_rules")


@dataclass(frozen=True)
class StoreKind:
    """A registered store.

    Attributes:
        factory: Takes an empty folder and yields the store. It skips the test if the server is not installed.
        server: Whether the store needs a server, in which case its tests are marked `system`.
        contract_only: Whether only the tests in `CONTRACT_FOLDERS` use the store.
    """

    factory: Callable[[Path], AbstractContextManager[StoreUnderTest]]
    server: bool = False
    contract_only: bool = False

    def applies_to(self, test: Path) -> bool:
        """Return whether the tests in this file use the store."""
        return not self.contract_only or test.parent.name in CONTRACT_FOLDERS


class ManualClock:
    """A `Clock` and `StoreClock` that stands still until a test moves it."""

    def __init__(self, wall_ms: int = 1_800_000_000_000) -> None:
        self._wall_ms = wall_ms
        self._boot_ms = 1_000_000

    def boot_ms(self) -> int:
        return self._boot_ms

    def wall_ms(self) -> int:
        return self._wall_ms

    def advance(self, seconds: float) -> None:
        self._boot_ms += round(seconds * 1000)
        self._wall_ms += round(seconds * 1000)

    def step(self, seconds: float) -> None:
        self._wall_ms += round(seconds * 1000)

    def now(self) -> datetime:
        return from_ms(self._wall_ms)


@contextmanager
def memory(folder: Path) -> Iterator[StoreUnderTest]:
    """Provide a MemoryStore. Its data lives in the object, so `connect` returns one object per namespace."""
    from leaselib.stores._memory import MemoryStore

    clock = ManualClock()
    stores = {"default": MemoryStore(clock=clock)}

    def connect(namespace: str) -> Store:
        if namespace not in stores:
            stores[namespace] = MemoryStore(namespace, clock=clock)
        return stores[namespace]

    yield StoreUnderTest(stores["default"], clock, connect)


@contextmanager
def custom(folder: Path) -> Iterator[StoreUnderTest]:
    """Provide a custom store without indexes, with one object per namespace."""
    from tests.support.stores.dict_store import DictStore

    clock = ManualClock()
    connect = functools.cache(lambda namespace: DictStore(namespace, clock))
    yield StoreUnderTest(connect("default"), clock, connect)


@contextmanager
def sqlite(folder: Path) -> Iterator[StoreUnderTest]:
    """Provide a SQLiteStore. It does not flush every commit, because no test cuts the power."""
    from leaselib.stores.sqlite import SQLiteStore

    clock = ManualClock()
    with ExitStack() as opened:

        def connect(namespace: str) -> Store:
            store = SQLiteStore(str(folder / "leases.db"), namespace, clock=clock, synchronous="NORMAL")
            opened.callback(store.close)
            return store

        yield StoreUnderTest(connect("default"), clock, connect)


@contextmanager
def postgres(folder: Path) -> Iterator[StoreUnderTest]:
    """Provide a PostgresStore in an empty schema on a shared server."""
    from tests.support.servers.postgres_servers import store_under_test

    with store_under_test() as under_test:
        yield under_test


def _on_redis(name: str, *, contract_only: bool = False) -> StoreKind:
    """Describe a RedisStore on the named kind of server."""

    def factory(folder: Path) -> AbstractContextManager[StoreUnderTest]:
        from tests.support.stores import redis_contract

        return redis_contract.under_test(name)

    return StoreKind(factory, server=True, contract_only=contract_only)


STORES: dict[str, StoreKind] = {
    "memory": StoreKind(memory),
    "sqlite": StoreKind(sqlite),
    "custom": StoreKind(custom, contract_only=True),
    "redis": _on_redis("redis"),
    "valkey": _on_redis("valkey"),
    "redis-cluster": _on_redis("redis-cluster"),
    "redis-oldest": _on_redis("redis-oldest", contract_only=True),
    "redis-newest": _on_redis("redis-newest", contract_only=True),
    "redis-no-null": _on_redis("redis-no-null", contract_only=True),
    "redis-no-null-members": _on_redis("redis-no-null-members", contract_only=True),
    "postgres": StoreKind(postgres, server=True),
}

DEFAULT_STORES = ("memory", "sqlite", "custom", "redis", "postgres")

stores_option: str | None = None
"""The value of `--stores`. It is set before pytest imports any test."""

at_session_end = ExitStack()
"""Holds the servers that tests share. It is closed after the last test."""

_kept: set[int] = set()


def keep_process(pid: int) -> None:
    """Exempt a child process from the leak check."""
    _kept.add(pid)


def kept_processes() -> frozenset[int]:
    """Return the ids of the child processes that may outlive a test."""
    return frozenset(_kept)


def chosen_stores(option: str | None) -> list[str]:
    """Return the store names in the value of `--stores`, or all names if the option was not given."""
    if option is None:
        return list(STORES)
    names = [name.strip() for name in option.split(",") if name.strip()]
    for name in names:
        if name not in STORES:
            raise pytest.UsageError(f"--stores: unknown store {name!r}. Choose from {', '.join(STORES)}.")
    return names


def store_cases(*quick: str, others: pytest.MarkDecorator | None = None, variants: bool = True) -> list:
    """Return the values of the `store_name` parameter. `each_store` explains the arguments."""
    cases = []
    for name in chosen_stores(stores_option):
        marks = [pytest.mark.system] if STORES[name].server else []
        if stores_option is None:  # A store that `--stores` names runs all its cases.
            if name not in DEFAULT_STORES:
                if not variants:
                    continue
                marks.append(pytest.mark.slow)
            if others and name not in quick:
                marks.append(others)
        cases.append(pytest.param(name, marks=marks))
    return cases


def each_store(*quick: str, others: pytest.MarkDecorator | None = None, variants: bool = True) -> pytest.MarkDecorator:
    """Choose the tiers of a costly test's stores. Other tests need only use the `store` fixture.

    Args:
        quick: The stores that stay in the test's own tier.
        others: The marker for the remaining stores.
        variants: Whether to test Valkey, Redis Cluster and other server versions too, as `slow` cases.
    """
    return pytest.mark.parametrize("store_name", store_cases(*quick, others=others, variants=variants))


@pytest.fixture
def sut(store_name: str, tmp_path: Path) -> Iterator[StoreUnderTest]:
    """The store under test, with its clock and a way to open more clients."""
    with STORES[store_name].factory(tmp_path) as under_test:
        yield under_test


@pytest.fixture
def store(sut: StoreUnderTest) -> Store:
    """The store under test."""
    return sut.store


@pytest.fixture
def clock(sut: StoreUnderTest) -> StoreClock:
    """The clock of the store under test."""
    return sut.clock
