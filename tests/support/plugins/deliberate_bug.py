"""Install the deliberate bug that a parent process is testing. See `tests.search.mutation`."""

import os

BUG_VARIABLE = "LEASELIB_TEST_BUG"


def install_deliberate_bug():
    """Install the bug that the environment names, if any, for the rest of this process."""
    if name := os.environ.get(BUG_VARIABLE):
        import pytest

        from tests.search.mutation.bugs import BUGS

        BUGS[name].install(pytest.MonkeyPatch())
