"""Check the tries of each reminder, from its handler's calls and its runs. Each time that it is given has its own."""

import math
from itertools import pairwise

from tests.search.workdays.reminders.plan import DELAY_MS, TRIES
from tests.support.history.base import Violation


def check_reminders(day):
    violations = [Violation("crash", entry.text) for entry in day.entries("error")]
    for job in sorted({edit.job for edit in day.entries("edit")}):
        for time_ms in sorted({edit.time_ms for edit in day.entries("edit", job)} - {None}):
            reminder = Reminder(day, job, time_ms)
            for invariant, texts in (("S48", reminder.excess()), ("L26", reminder.shortfalls())):
                violations += [Violation(invariant, f"{job} for {time_ms} {text}") for text in texts]
    return violations


class Reminder:
    """The runs of one job for one of its times. `tries` are those that no repair has started."""

    def __init__(self, day, job, time_ms):
        self.day = day
        self.job = job
        self.time_ms = time_ms
        tokens = {one.token for one in day.entries("try", job) if one.time_ms == time_ms}
        slots = {one.slot_ms for one in day.entries("attempt", job) if one.token in tokens}
        self.all_runs = sorted(day.entries("run", job), key=lambda run: run.slot_ms)
        self.runs = [run for run in self.all_runs if run.slot_ms in slots]
        self.tries = [run for run in self.runs if day.first_win(job, run.slot_ms).reason != "manual"]
        self.was_sent = any(one.time_ms == time_ms for one in day.entries("sent", job))
        edits = day.entries("edit", job)
        self.ended_by = [edit for edit in edits if edit.time_ms is None or edit.time_ms > time_ms]
        self.put_ms = min(edit.at_ms for edit in edits if edit.time_ms == time_ms)
        self.failure_alerts = [alert for alert in day.entries("alert") if " failed" in alert.subject]
        self.cancellations = day.entries("cancel", job)
        self.dismissals = day.entries("dismissal", job)
        self.saves = day.entries("save", job)

    def excess(self):
        """Describe each run or alert that should not have happened."""
        if len(self.tries) > TRIES:
            yield f"had {len(self.tries)} tries"
        for run, following in pairwise(self.runs):
            if run.status == "success":
                yield f"ran again at {following.slot_ms}, after the success of {run.slot_ms}"
        for number, (run, following) in enumerate(pairwise(self.tries)):
            if self._start_ms(following) < self._start_ms(run) + DELAY_MS * 2**number:
                yield f"was tried too early at {following.slot_ms}"
            if any(f"<{self.job} {run.slot_ms}>" in alert.error for alert in self.failure_alerts):
                yield f"sent an alert about {run.slot_ms}, although another try followed"
        # A client repeats a put whose response was lost, which undoes another client's edit in between.
        later_edits = [edit for edit in self.ended_by if edit.at_ms >= self.put_ms]
        for call in (*later_edits, *(one for one in self.cancellations + self.dismissals if one.result)):
            if any(call.at_ms < self._start_ms(run) < self._created_anew_ms(call) for run in self.tries):
                yield f"was tried after the {call.kind} at {call.at_ms}"

    def _created_anew_ms(self, call):
        """Return when a client next ended a cancellation: it deleted the job to put it again, or gave it a new time."""
        changes_ms = [save.at_ms for save in self.saves if getattr(save, "time_ms", None) != self.time_ms]
        later_ms = [at_ms for at_ms in changes_ms if at_ms > call.at_ms]
        return later_ms[0] if later_ms and call.kind == "cancel" else math.inf

    def shortfalls(self):
        """Describe what is missing, unless a client may have ended the tries."""
        if self.ended_by or self.cancellations:
            return
        evening, end = self.day.entries("evening")[0], self.day.entries("end")[0]
        if self._may_be_dismissed():
            if any(one.result for one in self.dismissals) and self.job in evening.listed and self.runs == self.tries:
                yield "was listed although it was dismissed"
            return
        # A run whose instances all died may never have called the handler.
        was_interrupted = any(run.status == "interrupted" for run in self.all_runs)
        if all(run.status == "failed" for run in self.tries) and len(self.tries) < TRIES and not was_interrupted:
            yield f"gave up after {len(self.tries)} tries"
        was_done = any(run.status == "success" and run.ended_ms < evening.at_ms for run in self.runs)
        if was_done == (self.job in evening.listed):
            yield "was listed although it was done" if was_done else "was neither done nor listed"
        if not self.was_sent or self.job in end.listed:
            yield "was not repaired"

    def _may_be_dismissed(self):
        """Return whether a dismissal came after the last try had failed. Its response may have been lost."""
        if not self.tries or self.tries[-1].status == "success":
            return False
        return any(one.at_ms >= self.tries[-1].ended_ms for one in self.dismissals)

    def _start_ms(self, run):
        return self.day.first_win(self.job, run.slot_ms).at_ms
