"""Only a missing argument is explained as a decorator's wrong usage."""

import pytest

from leaselib._config.decorators import UsageError, explains_usage


def test_other_type_errors_are_not_replaced():
    @explains_usage
    def at(when, tz=None, **options):
        raise TypeError("another mistake")

    with pytest.raises(TypeError, match="another mistake"):
        at(when="now")
    with pytest.raises(UsageError, match="needs a time"):
        at(tz="UTC")
