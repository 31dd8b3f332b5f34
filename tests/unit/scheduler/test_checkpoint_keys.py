"""A checkpoint must not have dict keys that JSON would change."""

import pytest

from leaselib import ConfigurationError
from leaselib.testing import FakeContext


@pytest.mark.parametrize("value", [{0: 500}, {"a": [({1.5: 1},)]}, {None: 1}, {True: 1, "b": 2}])
def test_key_that_would_change_is_refused(value: object) -> None:
    ctx = FakeContext()
    with pytest.raises(ConfigurationError, match=r"Use str\(key\)"):
        ctx.checkpoint(value)
    assert ctx.checkpoints == []


@pytest.mark.parametrize("value", [{"0": 500}, [1, {"a": {"b": 2}}], 5])
def test_string_keys_are_accepted(value: object) -> None:
    ctx = FakeContext()
    ctx.checkpoint(value)
    assert ctx.checkpoints == [value]
