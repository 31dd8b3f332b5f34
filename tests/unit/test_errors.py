"""The public exception classes."""

import pickle

import pytest

from leaselib import Aborted, ConfigurationError, LeaselibError, StoreError


@pytest.mark.parametrize(
    "error",
    [Aborted("stop", "timeout"), ConfigurationError("wrong"), StoreError("unavailable", transient=True, job="job")],
)
def test_error_survives_pickling(error):
    restored = pickle.loads(pickle.dumps(error))
    assert (type(restored), str(restored), vars(restored)) == (type(error), str(error), vars(error))


def test_error_attributes():
    error = StoreError("unavailable", transient=True, job="report")
    assert (str(error), error.transient, error.job) == ("unavailable", True, "report")
    assert (StoreError("x").transient, StoreError("x").job) == (False, None)
    assert Aborted("stop", "stopping").reason == "stopping"


@pytest.mark.parametrize("error_class", [StoreError, Aborted, ConfigurationError])
def test_errors_share_a_base_class(error_class):
    assert issubclass(error_class, LeaselibError)
