"""Fixtures for pytest. Add `pytest_plugins = ["leaselib.testing.fixtures"]` to the top-level conftest.py.

They have no entry point, because pytest would then import leaselib even in projects that do not use them.
"""

from collections.abc import Callable, Iterator
from contextlib import ExitStack

import pytest

from leaselib.testing._simulation import Simulation


@pytest.fixture
def simulate() -> Iterator[Callable[..., Simulation]]:
    """Provide a function that creates and enters a `Simulation`. The simulation ends with the test."""
    with ExitStack() as stack:
        yield lambda *args, **options: stack.enter_context(Simulation(*args, **options))
