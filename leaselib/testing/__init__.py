"""Tools for testing jobs on virtual time, without sleeps or threads.

`Simulation` runs a scheduler's jobs. `FakeContext` lets a test call one handler directly. Neither needs pytest, but
`leaselib.testing.fixtures` provides a fixture for it.
"""

from leaselib.testing._fake_context import FakeContext
from leaselib.testing._instance import Killed
from leaselib.testing._simulation import Simulation

__all__ = ["FakeContext", "Killed", "Simulation"]
