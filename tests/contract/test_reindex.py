"""`Store.reindex` on a store whose indexes are correct. Each backend's own tests damage them first."""

from typing import get_args

import pytest

from leaselib import ConfigurationError, Store
from leaselib._leases.enums import IndexName


def test_reindex_changes_nothing_and_counts_the_jobs_of_its_namespace(driver):
    def indexes():
        return {name: driver.index(name, handler="send") for name in get_args(IndexName)}

    driver.win(job="running")
    driver.update("stored", handler="send", version="v1", due=5, overdue_after=1, lost_at=3, failed=True)
    driver.update("removed", removed=1, expires=2)
    driver.connect("other").claim("elsewhere", driver.slot(), "token", "runner")
    before = indexes()
    if type(driver.store).reindex is Store.reindex:  # A custom store need not implement it.
        with pytest.raises(ConfigurationError, match="does not implement reindex"):
            driver.store.reindex()
    else:
        reported = []
        assert driver.store.read_only().reindex(progress=reported.append) == 3
        assert reported[-1] == 3
    assert indexes() == before
