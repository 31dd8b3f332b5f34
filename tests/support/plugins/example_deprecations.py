"""A pytest plugin that, in CI, makes deprecations errors in the processes of the recipes and the Django example."""

import pytest

from tests.support.plugins import deprecations

FILES = ("docs/test_*recipes*.py", "docs/test_web_examples.py", "integration/frameworks/test_example*.py")
FILTERS = "error::DeprecationWarning,error::PendingDeprecationWarning,ignore:This process"
"""The exception is Python's warning about forking with threads."""


def runs_a_recipe_or_the_django_example(item):
    name = f"{item.path.name}::{item.name}".lower()
    has_subject = any(word in name for word in ("recipes", "django", "admin")) and "flask" not in name
    return has_subject and any(item.path.match(f"tests/{pattern}") for pattern in FILES)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item):
    """Set the variable before any fixture copies the environment, whatever its scope."""
    with pytest.MonkeyPatch.context() as patch:
        if deprecations.are_errors() and runs_a_recipe_or_the_django_example(item):
            patch.setenv("PYTHONWARNINGS", FILTERS)
        return (yield)
