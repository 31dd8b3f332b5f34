"""What a job's record says about its definition."""

import pytest

from leaselib._jobs.definitions import registry
from leaselib._jobs.definitions.slots import schedule_text_of
from leaselib._leases.formats.decoding import DECODE_ERRORS
from leaselib._leases.formats.entries import Entry
from leaselib._leases.formats.presence import InstanceInfo
from leaselib._leases.run_input import RunInput
from tests.support.records.job_states import NOW, M, job, registered, run, stored_job

INSTANCE = InstanceInfo("web", "1.0", 4, 0, group="group")
REMOVAL = registered(INSTANCE.key, None, at_ms=M)


def test_removal_by_one_instance_leaves_the_job_to_its_group():
    registrations = registry.registrations_of({**registered(), **REMOVAL, "unknown": [None, 0, 0]})
    assert [each.fields() for each in registrations.values()] == [{"schedule": "every 1 min"}, {}]
    assert registry.registration_of(INSTANCE, registrations) is None
    assert registry.registration_of(INSTANCE._replace(name="other"), registrations) == registrations["group"]


@pytest.mark.parametrize(
    ("state", "text"),
    [(job(text="every 5 s", **registered(), **REMOVAL), "every 1 min"), (job(), "every 1 min"), (job(text=5), None)],
)
def test_registered_schedule_overrides_an_imported_one(state, text):
    assert registry.schedule_in_code(state.metadata) == text
    assert registry.schedules_in_code(state.metadata) == {text} - {None}


def test_operators_schedule_overrides_the_registered_one():
    assert schedule_text_of(job(schedule=["every 5 s", M, "ann", ""], **registered())) == "every 5 s"


def test_overlap_comes_from_the_registration():
    assert registry.overlap_of(registered(overlap="allow")) == "allow"


def test_silent_instance_is_not_running():
    entries = [Entry("web", seen_ms, INSTANCE.encode()) for seen_ms in (0, NOW)]
    assert registry.running_instances(entries, NOW) == [INSTANCE]


def test_definition_with_a_wrong_type_is_malformed():
    with pytest.raises(DECODE_ERRORS):
        registry.StoredDefinition.decode(registry.StoredDefinition("send", "every 5 s", [], {}).encode())


def test_run_of_a_stored_job_names_its_handler_and_is_no_rerun():
    text = RunInput(definition=stored_job().metadata["stored"]).encode()
    assert text.startswith('{"definition":')
    assert registry.handler_name_of(run(M)._replace(run_input=text)) == "send"
    assert RunInput().encode() is None


def test_removed_job_has_no_schedule_and_does_not_count_as_dropped():
    metadata = job(since=0, **registered()).metadata
    removed = job(text=None, **metadata | registry.deletion(metadata, NOW))
    assert (schedule_text_of(removed), removed.facts.is_dropped) == (None, False)


@pytest.mark.parametrize(
    ("metadata", "is_hidden"),
    [({}, True), ({"paused": [M, 0, "", ""]}, True), ({"paused": [None, 0, "", ""]}, False), ({"removed": 0}, False)],
)
def test_dropped_job_is_hidden_once_unless_it_is_paused(metadata, is_hidden):
    assert ("removed" in registry.hiding(metadata, NOW)) == is_hidden


def test_malformed_time_of_a_change_is_ignored():
    assert [job(changed=value).facts.changed_ms for value in (M, "malformed")] == [M, None]


def test_cause_for_not_running_applies_to_one_version():
    assert [stored_job(unrunnable=[version, "why"]).facts.unrunnable_cause for version in "12"] == ["why", None]


def test_registration_whose_schedule_is_no_text_is_left_out():
    assert list(registry.registrations_of(registered() | registered("other", text=5, at_ms=M))) == ["group"]


@pytest.mark.parametrize("handler", ["mail", "shop.tasks.send@other", "é", 'a","b', "a\\"])
@pytest.mark.parametrize("origin", [RunInput(), RunInput(rerun_of_ms=M), RunInput(is_extra=True)])
def test_handler_of_a_run_is_that_of_its_definition(handler, origin):
    definition = registry.StoredDefinition(handler, "every 1 min", {"handler": "other"}, {}).encode()
    record = run(M)._replace(run_input=origin._replace(definition=definition).encode())
    assert registry.handler_name_of(record) == handler
