"""Whether one call can repair several slots of a stored job follows from its handler's parameters."""

import pytest

from leaselib._jobs.config.handlers import UnboundHandler
from leaselib._jobs.config.options import job_options
from leaselib._jobs.config.stored import StoredHandler


@pytest.mark.parametrize(
    ("function", "kind"),
    [
        (lambda ctx: None, None),
        (lambda *, ctx: None, None),
        (lambda: None, "no-context"),
        (lambda user=1, **others: None, "no-context"),
        (lambda *, user: None, "no-context"),  # It never receives the context, with or without kwargs.
        (lambda user: None, "no-context-with-kwargs"),
    ],
)
def test_kind_of_handler(function, kind):
    assert StoredHandler("send", UnboundHandler(function), {}, {}, job_options({})).kind == kind
