"""The table of deliberate bugs, with one module per part of the product."""

from tests.search.mutation.bugs import (  # noqa: F401
    core,
    later_tries,
    lease_rules,
    operations,
    rules,
    runtime,
    servers,
    settling,
    slow_store,
)
from tests.search.mutation.table import BUGS

__all__ = ["BUGS"]
