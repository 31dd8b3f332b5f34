"""The same fixtures as in the other tests of the dashboard."""

from tests.integration.dashboard.conftest import failed_store, live_store, site, store

__all__ = ["failed_store", "live_store", "site", "store"]
