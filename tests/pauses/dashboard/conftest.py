"""The same fixtures as in the other tests of the dashboard."""

from tests.integration.dashboard.conftest import site, store

__all__ = ["site", "store"]
