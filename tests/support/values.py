"""Helpers for immutable values."""

import dataclasses
from typing import Any


def replace(value: Any, **fields: Any) -> Any:
    """Return a copy of a dataclass or named tuple with some fields changed."""
    return value._replace(**fields) if hasattr(value, "_replace") else dataclasses.replace(value, **fields)
