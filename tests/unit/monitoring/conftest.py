import pytest

from tests.support.records.job_records import Records


@pytest.fixture
def records():
    """Return a store with one running instance, `a`, of the group `v1`."""
    records = Records()
    records.start("a")
    return records
