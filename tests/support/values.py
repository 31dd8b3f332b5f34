"""`replace` for every kind of value that leaselib has: dataclasses and named tuples."""

from __future__ import annotations

import dataclasses
from typing import Any


def replace(value: Any, **fields: Any) -> Any:
    """A copy with other fields."""
    return value._replace(**fields) if hasattr(value, "_replace") else dataclasses.replace(value, **fields)
