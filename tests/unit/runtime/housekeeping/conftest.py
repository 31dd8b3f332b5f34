"""The scan is tested on the same store as the views."""

from tests.unit.monitoring.conftest import records

__all__ = ["records"]
