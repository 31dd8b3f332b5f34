"""The same fixtures as in the other tests of the contract."""

from tests.contract.conftest import driver

__all__ = ["driver"]
