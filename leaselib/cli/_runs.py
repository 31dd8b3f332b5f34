"""The runs of a job, newest first.

A run is shown with its latest attempt: why it started, on which instance, how long after the slot, how long it took.
With --attempts all of them follow, what the handler returned, and with what each ended: `expired` means that its
instance died or froze and the lease ran out, `handed-over` that its instance was stopped and released the run. The last
line is about the latest slot that was skipped.

Exit code: 0 if they could be read, 1 if the store can't be reached, knows no such job or holds malformed runs of it.
"""

from __future__ import annotations

import argparse
import json
from collections.abc import Iterator
from datetime import datetime

from leaselib._model.views import Run
from leaselib._monitoring.display import format_run_duration, format_skip, format_state
from leaselib._util.formatting import format_time
from leaselib.cli._store import job_of, last_words, opened, run_json, run_row
from leaselib.cli._text import say, say_json, table


def run(args: argparse.Namespace) -> int:
    with opened(args) as store:
        skipped = job_of(store, args).skipped
        runs, now = store.runs(args.job, args.limit, timeout=args.timeout), store.now(timeout=args.timeout)
    if args.json:
        shown = [run_json(run, now, tokens=args.tokens) for run in runs]
        say_json({"job": args.job, "now": now, "skipped": skipped, "runs": shown})
        return 0
    if not runs:
        print("no runs are kept of this job")
    else:
        titles = f"SLOT STATE {'TOKEN' * args.tokens} ATT REASON RUNNER STARTED TOOK {'ERROR' * (not args.attempts)}"
        details = (_details(run, now) for run in runs if args.attempts)
        print(*table(titles, [run_row(run, now) for run in runs], details), sep="\n")
    if skipped is not None:
        say(format_skip(skipped, now))
    return 0


def _details(run: Run, now: datetime) -> Iterator[str]:
    for attempt in run.attempts:
        state = f"{attempt.outcome} after {format_run_duration(attempt)}" if attempt.outcome else format_state(run, now)
        yield f"attempt {attempt.number}: {state}, started {format_time(attempt.started_at, now)} on {attempt.runner}"
    if run.checkpoint is not None:
        yield f"checkpoint: {json.dumps(run.checkpoint, ensure_ascii=False)}"
    yield from last_words(run)
    if run.error is not None:
        yield f"error: {run.error}"
