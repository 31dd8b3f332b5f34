"""Advice to users that several errors and warnings share. Advice about missing work is in `_monitoring.remedies`."""

MOVING_ADVICE = 'To take the stored jobs along, follow "Switching stores" in the manual.'
NAME_CONFLICT_ADVICE = (
    "If these are different jobs, rename one, which can repeat its latest slot, or give each application its own "
    f"namespace. {MOVING_ADVICE}"
)
SCHEDULE_CONFLICT_ADVICE = (
    "If the schedule is computed from the current time or a random value, each instance runs its own slots, so use a "
    f"fixed value. If these are different jobs, give each application its own namespace. {MOVING_ADVICE}"
)
SERVER_IS_FULL = "The server is full."
"""The sentence by which an error says that the store has refused a write for lack of memory."""
MALFORMED_DEFINITION_ADVICE = (
    "Replace it with put_job. If it is a one-off that has already run, use delete_job instead, because a new time "
    "would run it again."
)
DELETED_ROW_WARNING = "A deleted run can start again, and a deleted stored job is lost."
