"""Errors travel: pools and log handlers send them to other processes."""

import pickle

import pytest

from leaselib import Aborted, ConfigurationError, StoreError


@pytest.mark.parametrize(
    "error", [Aborted("stop", "timeout"), ConfigurationError("wrong"), StoreError("away", transient=True, job="job")]
)
def test_an_error_arrives_whole(error):
    arrived = pickle.loads(pickle.dumps(error))
    assert (type(arrived), str(arrived), vars(arrived)) == (type(error), str(error), vars(error))
