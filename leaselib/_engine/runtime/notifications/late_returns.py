"""Describes a call that has done its work after it lost its run, as after a hang or a freeze.

The store refuses its outcome, so only the log and an alert can keep an operator from repeating the work.
"""

from typing import NamedTuple

from leaselib._leases.records import RunRecord
from leaselib._monitoring.causes import format_utc
from leaselib._util.clock import from_ms
from leaselib._util.formatting import escape, format_iso
from leaselib._util.logs import get_logger
from leaselib._util.suggestions import suggest_command, usable_advice

_NEXT_TRY_NOTE = "(another try follows)"
"""How the error of a run ends if `ctx.retry_later()` has stored the next try."""

_log = get_logger("leaselib.scheduler")


class LateReturn(NamedTuple):
    """A call that has returned without having seen the abort signal, and whose outcome the store has refused.

    Attributes:
        run: The run, as the call's attempt claimed it.
        stored: The run as it is now, or None if it has been deleted or cannot be read.
        at_ms: When this was noticed, on the store's clock.
    """

    run: RunRecord
    stored: RunRecord | None
    at_ms: int

    @property
    def needs_dismissal(self) -> bool:
        """Whether the slot may stay listed as missing, so that a repair would repeat the work.

        That can happen if another attempt has taken the run over, which changes the token, and has not succeeded.
        Without a takeover, this instance normally removes the slot from the missing work itself.
        """
        if self.run.is_extra:
            return False
        if self.stored is None:
            return True
        return self.stored.token != self.run.token and self.stored.status != "success"

    def describe(self) -> str:
        """Return one paragraph that says what has happened and what to do."""
        run = self.run
        return (
            f"The call of job {run.job!r} for {format_utc(from_ms(run.original_ms))} has returned on instance "
            f"{run.runner}, too late for the store to record attempt {run.attempt}. {usable_advice(self._advise())}"
        )

    def log(self) -> None:
        """Log the description as a warning."""
        _log.warning("%s", escape(self.describe()))

    def _advise(self) -> str:
        run, stored = self.run, self.stored
        if stored is not None and stored.status == "success":
            return f"Attempt {stored.attempt} has succeeded too, so check whether the work was done twice."

        sentences = ["Its work is done, so do not run it again."]
        if stored is not None and stored.status == "running":
            cancel = suggest_command("cancel", run.job, format_iso(from_ms(run.slot_ms)))
            sentences.append(f"Attempt {stored.attempt} on {stored.runner} has not ended, and may repeat the work.")
            sentences.append(f"First stop it with {cancel}, and wait for the run to end.")
        dismiss = suggest_command("dismiss", run.job, format_iso(from_ms(run.original_ms)))
        if stored is not None and (stored.error or "").endswith(_NEXT_TRY_NOTE):
            # Only a one-off gets later tries. While it waits for one, no slot is listed as missing that could be
            # dismissed, so the job must be deleted instead.
            delete = suggest_command("delete", run.job)
            sentences.append(f"Attempt {stored.attempt} has asked for a later try, which may repeat the work.")
            sentences.append(f"Unless the job has been given new work since, prevent that with {delete}.")
        elif self.needs_dismissal:
            sentences.append(f"Before any repair, dismiss the slot with {dismiss}.")
        elif not run.is_extra:
            sentences.append(f"If the slot is still listed as missing, dismiss it with {dismiss}.")
        sentences.append("If you have already rerun it, check whether the work was done twice.")
        return " ".join(sentences)
