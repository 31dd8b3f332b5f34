"""Tests of the invariant checkers in `tests.support.history`."""
