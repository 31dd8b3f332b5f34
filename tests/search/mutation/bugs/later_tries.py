"""Deliberate bugs in `ctx.retry_later()`."""

from tests.search.mutation.detectors import Workday
from tests.search.mutation.table import edit

edit(
    "takeover_ignores_the_stored_try",
    "_runtime.retry_blocks:RetryBlocks.check_takeover",
    "not earlier_attempt_may_have_stored_try(run)",
    "True",
    Workday("S48", first=6_002),
)
edit(
    "outage_ends_the_tries",
    "_core.attempts.next_try:NextTry.on_error",
    "if error.transient:",
    "if False:",
    Workday("L26", first=6_000),
)
