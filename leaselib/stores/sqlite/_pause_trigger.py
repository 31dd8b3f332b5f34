"""The trigger that updates a job's indexes when an older release pauses or resumes it.

Older releases write only the job's metadata. Without the trigger, a stored job that they resume would never become due
again. It repeats the part of `rules.index_times` that depends on the pause.

SQLite's JSON functions are not allowed in triggers with `trusted_schema = OFF` in all supported versions. The trigger
therefore searches the text, which every release writes with the default separators of `json.dumps`. A key cannot match
inside a string, because quotes are escaped there.
"""

from leaselib._model.rules import MAX_TIME_MS

NAME = "leaselib_reindex_pause"

_TWO_TIMES_LENGTH = len(f"{MAX_TIME_MS}, {MAX_TIME_MS}")


def _text_after(row: str, prefix: str) -> str:
    """Return an expression for the text that follows a prefix in the metadata. It is NULL if there is no match."""
    return f"substr({row}.notes, nullif(instr({row}.notes, '{prefix}'), 0) + {len(prefix)}, {_TWO_TIMES_LENGTH})"


_OLD_PAUSE = _text_after("old", '"paused": [')
_NEW_PAUSE = _text_after("new", '"paused": [')
_DUE = _text_after("new", '"due": ')
_OVERDUE_AFTER = _text_after("new", '"overdue_after": ')

# The first condition skips the text search for a claim of this release. Older releases never change `index_overdue`.
# CAST converts the number at the start of a text and ignores the rest.
CREATE = f"""CREATE TRIGGER IF NOT EXISTS {NAME} AFTER UPDATE OF notes ON leaselib_jobs
WHEN old.index_overdue IS new.index_overdue AND {_OLD_PAUSE} IS NOT {_NEW_PAUSE} AND new.index_all NOT NULL
BEGIN
    UPDATE leaselib_jobs SET (index_paused, index_due, index_overdue) = (
        SELECT
            nullif(until_ms, since_ms),
            CASE WHEN new.handler NOT NULL THEN start_ms END,
            start_ms + CAST({_OVERDUE_AFTER} AS INTEGER)
        FROM (
            SELECT until_ms, since_ms, nullif(max(due_ms, ifnull(until_ms, due_ms)), {MAX_TIME_MS}) AS start_ms
            FROM (
                SELECT
                    CASE substr(pause, 1, 4) WHEN 'null' THEN {MAX_TIME_MS} ELSE CAST(pause AS INTEGER) END AS until_ms,
                    CAST(substr(pause, instr(pause, ',') + 1) AS INTEGER) AS since_ms,
                    CAST({_DUE} AS INTEGER) AS due_ms
                FROM (SELECT {_NEW_PAUSE} AS pause)
            )
        )
    )
    WHERE id = new.id;
END"""  # noqa: S608 - Only constants are interpolated.
