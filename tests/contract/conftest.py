"""Fixtures for the contract suite."""

import pytest

from tests.contract.store_driver import StoreDriver
from tests.support.stores.store_registry import StoreUnderTest


@pytest.fixture
def driver(sut: StoreUnderTest) -> StoreDriver:
    return StoreDriver(sut)
