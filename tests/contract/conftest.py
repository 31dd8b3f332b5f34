"""Fixtures for the contract suite."""

from __future__ import annotations

import pytest

from tests.contract.store_driver import StoreDriver
from tests.support.store_registry import StoreUnderTest


@pytest.fixture
def driver(sut: StoreUnderTest) -> StoreDriver:
    return StoreDriver(sut)
