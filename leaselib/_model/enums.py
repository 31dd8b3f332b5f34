"""The status, reason and outcome strings. They are stored and public, so they must never change."""

from __future__ import annotations

from typing import Literal

Status = Literal["running", "success", "failed", "interrupted"]
FinishStatus = Literal["success", "failed"]
Overlap = Literal["skip", "allow"]
Reason = Literal["scheduled", "catch-up", "takeover", "hand-over", "manual"]
Outcome = Literal[
    "won",
    "running",
    "finished",
    "interrupted",
    "overlap",
    "superseded",
    "repeated",
    "late",
    "early",
    "gone",
    "paused",
    "rescheduled",
]
StartedOutcome = Literal["running", "finished"]
IndexName = Literal[
    "all", "code", "failed", "lost", "paused", "overdue", "due", "requested", "expires", "running", "abandoned"
]
AbortReason = Literal["stopping", "refused", "unreachable", "timeout", "cancelled"]
SkipReason = Literal["overlap", "late", "missed", "busy", "superseded", "repeated", "paused"]
StoreErrorReason = Literal["unreachable", "permanent", "malformed", "reset", "locked"]
EventReason = Reason | AbortReason | SkipReason | StoreErrorReason | Literal["max_attempts"]
