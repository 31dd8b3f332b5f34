"""The fixture of the contract suite: a bench around the store under test."""

from __future__ import annotations

import pytest

from tests.contract.bench import Bench
from tests.support.store_registry import StoreUnderTest


@pytest.fixture
def bench(sut: StoreUnderTest) -> Bench:
    """Short ways to do to a store what an instance does."""
    return Bench(sut)
