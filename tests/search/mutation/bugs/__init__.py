"""The table of deliberate bugs, with one module per part of the product."""

from tests.search.mutation.bugs import core, later_tries, operations, rules, runtime, servers, settling  # noqa: F401
from tests.search.mutation.table import BUGS

__all__ = ["BUGS"]
