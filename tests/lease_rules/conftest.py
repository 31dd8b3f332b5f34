"""Fixtures for the lease rules."""

import pytest

from tests.contract.conftest import driver  # noqa: F401
from tests.lease_rules.one_job import OneJob


@pytest.fixture(params=[False, True], ids=["in code", "stored"])
def job(request):
    return OneJob(is_stored=request.param)
