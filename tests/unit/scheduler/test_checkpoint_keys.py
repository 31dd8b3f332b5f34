"""The warning about dict keys that a checkpoint does not preserve."""

from __future__ import annotations

import pytest

from leaselib.testing import FakeContext


@pytest.mark.parametrize("value", [{0: 500}, {"a": [({1.5: 1},)]}, {None: 1}, {True: 1, "b": 2}])
def test_converted_key_is_reported_once_per_attempt(value: object, caplog: pytest.LogCaptureFixture) -> None:
    ctx = FakeContext()
    ctx.checkpoint(value)
    ctx.checkpoint(value)
    (message,) = caplog.messages
    assert "has a dict key that is not a str" in message


@pytest.mark.parametrize("value", [{"0": 500}, [1, {"a": {"b": 2}}], 5, None])
def test_string_keys_are_not_reported(value: object, caplog: pytest.LogCaptureFixture) -> None:
    FakeContext().checkpoint(value)
    assert not caplog.messages
