"""Removes the runs of a job.

Only those that ended. The store remembers which slots they had, so that no late claim starts a purged run again; once
none can come any more, nothing is left of the job, and `status` doesn't list it.

With --force the unfinished ones go too. A runner that is still at work on one learns of it at its next heartbeat: its
handler is told to stop, and its result is refused. Mind that the job's next slot may then start beside it. If there are
such runs, --force asks first, unless --yes is given or standard input is no terminal (a script, a pipe, cron).

Exit code: 0 if it was done, also if there was nothing to remove; 1 if the store can't be reached or knows no such job,
or if the answer was no.
"""

from __future__ import annotations

import argparse
import sys

from leaselib._monitoring.display import lease_state
from leaselib.cli._store import job_of, opened
from leaselib.cli._text import complain, say, say_json
from leaselib.stores import _admin


def run(args: argparse.Namespace) -> int:
    with opened(args) as store:
        unfinished = job_of(store, args).unfinished
        if unfinished and args.force and not args.yes and sys.stdin.isatty():
            now = store.now(timeout=args.timeout)
            live = sum(lease_state(run, now)[0] == "live" for run in unfinished)
            question = f"unfinished runs: {len(unfinished)}, {live} with a live lease. Remove them as well? [y/N] "
            print(question, end="", file=sys.stderr, flush=True)
            if sys.stdin.readline().strip().lower() not in ("y", "yes"):
                complain("nothing was removed")
                return 1
        removed = _admin.purge(store, args.job, force=args.force, timeout=args.timeout)
        (left,) = store.status([args.job], timeout=args.timeout)
    if args.json:
        say_json({"job": args.job, "removed": removed, "unfinished": None if left.error else len(left.unfinished)})
        return 0
    say(f"runs of job {args.job!r} removed: {removed}")
    if left.unfinished:
        say(f"unfinished, and left as they are: {len(left.unfinished)}; --force removes such too")
    return 0
