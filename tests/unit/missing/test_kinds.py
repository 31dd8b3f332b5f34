"""Which calls of a stored job do the same work."""

import pytest

from leaselib._jobs.definitions.registry import StoredDefinition
from leaselib._jobs.fleet.members import Fleet
from leaselib._jobs.missing import kinds
from leaselib._leases.formats.presence import Instance, InstanceInfo
from leaselib._util.clock import from_ms
from tests.support.records.job_states import NOW, stored_job


def definition(**kwargs):
    return StoredDefinition("send", "every 1 min", kwargs, {}).encode()


@pytest.mark.parametrize(
    ("metadata", "kind"),
    [
        ({"stored": definition(user=1)}, "no-context"),
        ({"stored": definition()}, "each-slot"),
        ({"stored": "{"}, "each-slot"),
        ({"stored": None, "version": None}, "each-slot"),
    ],
    ids=["kwargs", "no kwargs", "malformed", "no definition"],
)
def test_required_parameter_receives_ctx_unless_the_job_has_kwargs(metadata, kind):
    report = InstanceInfo("web", "1.0", 4, 0, handlers=("send",), handler_kinds={"send": "no-context-with-kwargs"})
    fleet = Fleet([Instance("web", "1.0", 4, from_ms(0), from_ms(NOW), True, {}, report=report)])
    assert kinds.of_job(stored_job(handler="send", **metadata), fleet) == kind


def test_handler_that_asks_for_ctx_needs_each_slot_although_the_job_has_kwargs():
    report = InstanceInfo("web", "1.0", 4, 0, handlers=("send",))
    fleet = Fleet([Instance("web", "1.0", 4, from_ms(0), from_ms(NOW), True, {}, report=report)])
    assert kinds.of_job(stored_job(handler="send", stored=definition(user=1)), fleet) == "each-slot"
