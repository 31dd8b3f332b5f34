"""What about a store endangers its leases.

Whether it takes writes and how long they take, how far its clock is from this machine's, which time zone data are in
use here, and which settings of its server endanger leases: each with what may come of it, and what to do. Look again
after you have changed something.

`trouble`: leases are in danger as things are, or no job can start. `note`: they are once something else fails, or it
couldn't be seen. No run and no setting is changed: what is written to try the store is what was there.

Exit code: 0 if there is no trouble, 1 if there is, or the store can't be reached.
"""

from __future__ import annotations

import argparse
import importlib
import math
import re
import statistics
import zoneinfo
from collections import Counter
from collections.abc import Sequence
from pathlib import Path

from leaselib._config.options import BEATS_IN_LEASE, DEFAULT_LEASE_S
from leaselib._monitoring.overview import Clock, clock_of
from leaselib._util import clock as _clock
from leaselib.cli._store import opened
from leaselib.cli._text import say_json, table
from leaselib.errors import StoreError
from leaselib.stores import Store
from leaselib.stores._connection import NotInitializedError
from leaselib.stores._finding import WORST_FIRST, Finding, fine, note, trouble
from leaselib.stores._urls import mask_url

MOST_WRITES = 20
LONG_ENOUGH_S = 2.0
"""A slow store is not asked for longer than this."""
OFFSET_S = 1.0
"""Two clocks that are set by the network are closer than this."""


def run(args: argparse.Namespace) -> int:
    with opened(args) as store:
        settings = store.examine(timeout=args.timeout)  # first: they may say why the store can't be used
        findings = [*_tried(store, args.timeout), judge_zones(), *settings]
    findings.sort(key=lambda finding: WORST_FIRST.index(finding.level))
    counts = Counter[str](finding.level for finding in findings)
    if args.json:
        told = [{"level": f.level, "what": f.what, "found": f.found, "advice": f.advice or None} for f in findings]
        where = {"store": mask_url(args.url), "namespace": store.namespace}
        say_json({**where, "troubles": counts["trouble"], "findings": told})
    else:
        rows = [{"STATE": finding.level, "WHAT": finding.what, "FOUND": finding.found} for finding in findings]
        advice = ([finding.advice] if finding.advice else [] for finding in findings)
        print(*table("STATE WHAT FOUND", rows, advice), sep="\n")
        print("\n" + ", ".join(f"{counts[level]} {level}" for level in WORST_FIRST))
    return int(counts["trouble"] > 0)


def _tried(store: Store, timeout: float) -> list[Finding]:
    """What came of reading the clock and of writing."""
    try:
        store.ping(timeout=timeout)  # connects, which isn't to be measured
        now = clock_of(store, timeout)
        clock = judge_clock(now)
        if not now.epoch:
            advice = "Start your program once, and look again: whether the store takes writes could not be tried."
            return [note("writes", "nobody has used this namespace yet", advice), clock]
        store.only_looks = False  # what a probe writes is there already
        took_s: list[float] = []
        while len(took_s) < MOST_WRITES and sum(took_s) < LONG_ENOUGH_S:
            before_ns = _clock.SYSTEM.boot_ns()
            store.probe(timeout=timeout)
            took_s.append((_clock.SYSTEM.boot_ns() - before_ns) / 1e9)
        return [judge_writes(took_s), clock]
    except NotInitializedError as error:
        return [note("writes", "nobody has used this store yet", str(error))]
    except StoreError as error:
        return [trouble("writes", "one failed, so no job can start", f"{str(error).rstrip('.')}.")]


def judge_writes(took_s: Sequence[float]) -> Finding:
    """What the times of some writes, in seconds, mean for leases."""
    longest_s = max(took_s)
    found = f"{statistics.median(took_s) * 1000:.1f} ms; the longest of {len(took_s)} took {longest_s * 1000:.1f} ms"
    least_s = math.ceil(2 * longest_s * BEATS_IN_LEASE)  # the slowest is to fit twice into what a heartbeat may take
    if least_s > DEFAULT_LEASE_S:
        advice = f"Leases run out before heartbeats are answered. Find out why, or give jobs a lease of {least_s} s."
        return trouble("writes", found, advice)
    if least_s > DEFAULT_LEASE_S / BEATS_IN_LEASE:
        advice = f"The default lease of {DEFAULT_LEASE_S} s is long enough for that; one under {least_s} s is not."
        return note("writes", found, advice)
    return fine("writes", found)


def judge_clock(clock: Clock) -> Finding:
    """What the difference between the store's clock and this machine's means."""
    if abs(clock.offset) - clock.error <= OFFSET_S:
        return fine("clock", str(clock))
    advice = "Leases don't mind, but slots are due by the store's clock. Have both machines set theirs by NTP."
    return note("clock", str(clock), advice)


def judge_zones() -> Finding:
    """Which time zone data Python uses here: the system's, or where that has none those of the package tzdata."""
    for folder in map(Path, zoneinfo.TZPATH):
        if (folder / "Europe" / "Paris").is_file():
            files = folder / "tzdata.zi", folder / "+VERSION"  # as systems have the one or the other
            told = "".join(file.read_text("utf-8", "replace") for file in files if file.is_file())
            version = re.search(r"\b\d{4}[a-z]+\b", told)
            return fine("time zones", f"{version[0] if version else 'unknown version'}, the system's in {folder}")
    try:
        return fine("time zones", f"{importlib.import_module('tzdata').IANA_VERSION}, the package tzdata's")
    except ImportError:
        return note("time zones", "no data", "Jobs can be due in UTC only. Install the package tzdata on all machines.")
