"""Watch job status live.

The command polls the store until you press Ctrl-C or --count is reached. It keeps polling during an outage.

On a terminal with rich installed, the table updates in place and changes scroll above it. If the terminal is
too short, the table cycles through pages. Without a terminal or rich, or with --plain or NO_COLOR, the table is printed
once, followed by one line per change. With --json, every poll prints the full status.

Exit codes: 0 after Ctrl-C or if the last poll succeeded; 1 if it could not read the store or a job's records.
"""

import argparse
import itertools
import math
import shutil

from leaselib._monitoring.reports.survey import Surveyor
from leaselib._util import clock
from leaselib._util.formatting import format_time
from leaselib.cli import _arguments
from leaselib.cli._output import ExitCode, Redraw, live_display, print_error, print_lines, print_text
from leaselib.cli._rendering import json_objects
from leaselib.cli._rendering.changes import snapshot_changes
from leaselib.cli._rendering.status_report import format_header, format_jobs
from leaselib.cli._rendering.table import paginate
from leaselib.cli._store import Snapshot, open_existing_store, read_snapshot
from leaselib.errors import StoreError
from leaselib.stores import Store

MIN_PAGE_DURATION_S = 3


def add_arguments(parser: argparse.ArgumentParser) -> None:
    _arguments.add_store(parser)
    _arguments.add_job_selection(parser)
    parser.add_argument(
        "--interval",
        type=_arguments.seconds,
        default=2,
        metavar="SECONDS",
        help="Wait this long between polls (default: %(default)s).",
    )
    parser.add_argument("--count", type=_arguments.integer, metavar="N", help="Exit after N polls.")
    _arguments.add_plain(parser)
    _arguments.add_json(parser)


def run(args: argparse.Namespace) -> ExitCode:
    try:
        with open_existing_store(args) as store, live_display(plain=args.plain or args.json) as redraw:
            watcher = _Watcher(store, args, redraw)
            for index in itertools.count():
                succeeded = json_objects.print_status(store, args) if args.json else watcher.poll(index)
                if index + 1 == args.count:
                    break
                clock.sleep(args.interval)
    except KeyboardInterrupt:
        return ExitCode.SUCCESS
    return ExitCode.SUCCESS if succeeded else ExitCode.FAILURE


class _Watcher:
    """Polls a store and prints the results as text. Each poll returns whether all jobs could be read."""

    def __init__(self, store: Store, args: argparse.Namespace, redraw: Redraw | None) -> None:
        self._store = store
        self._args = args
        self._redraw = redraw
        self._surveyor = Surveyor()
        self._previous: Snapshot | None = None
        self._last_error: str | None = None

    def poll(self, index: int) -> bool:
        changes = [] if self._last_error is None else ["the store is available again"]
        try:
            snapshot = read_snapshot(self._store, self._args, self._surveyor)
            if self._previous is not None:
                changes.extend(snapshot_changes(self._store, self._previous, snapshot, self._args.timeout))
        except StoreError as error:
            if str(error) != self._last_error:
                print_error(str(error))
            self._last_error = str(error)
            return False
        now = snapshot.clock.now
        for text in changes:
            print_text(f"{format_time(now, now)}  {text}")
        self._show_table(snapshot, index)
        self._previous = snapshot
        self._last_error = None
        return not snapshot.errors

    def _show_table(self, snapshot: Snapshot, index: int) -> None:
        header = format_header(self._args.url, self._store.namespace, snapshot)
        if self._redraw is not None:
            polls_per_page = math.ceil(MIN_PAGE_DURATION_S / self._args.interval)
            footer = f"{snapshot.clock.now:%H:%M:%SZ}"
            self._redraw(["", *fit_to_screen(header, format_jobs(snapshot), index // polls_per_page, footer)])
        elif self._previous is None:
            print_lines(header + format_jobs(snapshot))


def fit_to_screen(header: list[str], table: list[str], page_index: int, footer: str) -> list[str]:
    """Return the header and the table if both fit, or else one page of the table. `page_index` wraps around."""
    height = max(3, shutil.get_terminal_size().lines - 2)  # The live display has an empty line above and below it.
    if len(header) + len(table) <= height:
        return header + table
    titles, *body = table
    page_size = height - 2  # The titles and the footer take one line each.
    pages = paginate(body, page_size)
    page_index %= len(pages)
    page = pages[page_index]
    padding = [""] * (page_size - len(page))
    return [titles, *page, *padding, f"page {page_index + 1} of {len(pages)}  {footer}"]
