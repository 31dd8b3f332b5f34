"""What an instance concludes from the instances that were running when it started."""

import pytest

from leaselib._core.attendance import Attendance
from leaselib._core.state.capacity import CODE_SOURCE
from leaselib._model.entries import Entry, InstanceInfo
from tests.support.job_states import NOW, M, job, registered, run


def started_beside(**fields):
    attendance = Attendance()
    attendance.learn([Entry("other", NOW, InstanceInfo("other", "1.0", 4, 0, **fields).encode())], "own", NOW)
    return attendance


@pytest.mark.parametrize(
    ("source", "fields", "is_backup"),
    [
        (CODE_SOURCE, {"job_count": 1}, True),
        (CODE_SOURCE, {"job_count": 0, "handlers": ("send",)}, False),
        ("send", {"handlers": ("send",)}, True),
        ("send", {"job_count": 1, "handlers": ("sync",)}, False),
    ],
)
def test_other_instance_is_a_backup_only_for_what_it_has(source, fields, is_backup):
    assert started_beside(**fields).saw_other_backup_at_start(source, run(M, "running")) == is_backup


@pytest.mark.parametrize(("group", "has_it"), [("old", True), ("new", False), ("another program", False)])
def test_other_instance_has_only_the_schedule_that_it_has_registered(group, has_it):
    state = job(**registered("old"), **registered("new", "every 2 min"))
    assert started_beside(group=group).saw_schedule_at_start(state, "every 1 min") == has_it
