"""What the script `trip.lua` is asked for each call, and what it answers."""

from __future__ import annotations

import functools
import hashlib
import json
import operator
from collections.abc import Iterator
from dataclasses import dataclass, field
from importlib import resources
from typing import Any
from urllib.parse import quote, unquote

from leaselib._model.records import ClaimRequest, JobState, PastAttempt, Pong, Record, truncate_error
from leaselib._model.requests import (
    Cancel,
    ExpiredRuns,
    Finish,
    GetJobStates,
    GetRun,
    Heartbeat,
    ListEntries,
    ListJobs,
    ListRuns,
    Ping,
    Purge,
    PutEntry,
    Release,
    Request,
    Response,
    ScanExpired,
    UpdateJobMetadata,
)
from leaselib._util.clock import from_ms
from leaselib.errors import StoreError
from leaselib.stores._validation import build_claim_response, skip_invalid, validate_metadata, validate_record
from leaselib.stores.redis._url import Address

Whose = str | tuple[str, str]  # a job, by its name; or two of the namespace's own keys
EPOCH, JOBS, EPOCH_AND_JOBS = ("epoch", "epoch"), ("jobs", "jobs"), ("epoch", "jobs")
_FIELDS = operator.itemgetter(
    "slot",
    "status",
    "attempt",
    "handovers",
    "token",
    "runner",
    "fence",
    "lease",
    "lease_end",
    "released",
    "reason",
    "started",
    "ended",
    "error",
)
_encode = json.JSONEncoder(ensure_ascii=False, check_circular=False, separators=(",", ":")).encode
_read_notes = json.JSONDecoder(parse_float=lambda text: int(float(text))).decode  # Lua writes the year 9000 as 2.2e+14


@functools.cache
def text_and_digest() -> tuple[bytes, bytes]:
    """The script, and what servers know it by."""
    text = resources.files("leaselib.stores.redis").joinpath("trip.lua").read_bytes()
    return text, hashlib.sha1(text, usedforsecurity=False).hexdigest().encode()


def keys(namespace: str, whose: Whose) -> tuple[str, str]:
    """Two keys; a job's are in one hash slot. Names are percent-encoded, so that no two make the same key."""
    space = quote(namespace, safe="")
    if isinstance(whose, tuple):
        return f"leaselib:{space}:{whose[0]}", f"leaselib:{space}:{whose[1]}"
    tag = f"leaselib:{{{space}:{quote(whose, safe='', errors='surrogatepass')}}}"
    return f"{tag}:runs", f"{tag}:slots"


def _bulk(*words: bytes) -> bytes:
    """As the protocol has them; the driver would look at each of the many keys by itself."""
    return b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in words)


@functools.lru_cache(maxsize=10_000)
def _packed_keys(namespace: str, whose: Whose) -> bytes:
    return _bulk(*(key.encode() for key in keys(namespace, whose)))


@dataclass
class Script:
    """One execution of the script."""

    namespace: str
    place: Address | None  # the node that it goes to; None for an only server
    shared: bool  # whether the namespace's own keys are there too, and not on another node of a cluster
    calls: list[tuple[int, Whose, tuple[Any, ...]]] = field(default_factory=list)  # a call's number, and of `asks`
    asking: bool = False  # whether that node only begins to have the hash slot
    loaded: bool = True  # whether the server should know the script
    reply: Any = None  # the server's answer, or what went wrong

    def packed(self, fresh: str, writes: bool) -> bytes:
        """The command as the protocol has it. See trip.lua for what it says."""
        keys = [_packed_keys(self.namespace, EPOCH_AND_JOBS)] * self.shared
        keys += [_packed_keys(self.namespace, whose) for _, whose, _ in self.calls]
        asked = [words for _, _, words in self.calls]
        said = _encode((2 * self.shared, fresh, writes, asked)).encode(errors="surrogatepass")
        text, digest = text_and_digest()
        script = (b"EVALSHA", digest) if self.loaded else (b"EVAL", text)
        count = 2 * len(keys)
        command = b"*%d\r\n%b%b%b" % (4 + count, _bulk(*script, b"%d" % count), b"".join(keys), _bulk(said))
        return b"*1\r\n$6\r\nASKING\r\n" * self.asking + command


def asks(call: Request, cluster: bool) -> Iterator[tuple[Whose, tuple[Any, ...]]]:  # noqa: C901
    """What the script is asked for a call: whose keys it needs, the operation's name and the arguments."""
    match call:
        case ClaimRequest():
            yield call.job, ("claim", call.slot_ms, call.token, call.job, call.takeover_of, *call[3:11], *call[12:])
        case Finish(job, slot_ms, token, status, error, words):
            yield job, ("finish", slot_ms, token, status, None if error is None else truncate_error(error), words)
        case Cancel(job, slot_ms, error):
            yield job, ("cancel", slot_ms, truncate_error(error))
        case UpdateJobMetadata(job, notes):
            yield job, ("steer", notes, job)
        case PutEntry(kind, name, text, keep):
            yield (kind, kind), ("post", name, text, keep)
        case ListEntries(kind, since_ms):
            yield (kind, kind), ("board", since_ms)
        case GetJobStates(jobs, counted):
            for job in jobs:
                yield job, ("state", counted)
        case Purge(job, force):
            yield job, ("purge", force, job)
        case ListRuns(job, limit):
            yield job, ("runs", max(0, limit))
        case Ping(write, job):
            yield (job, ("ping", write)) if cluster and job else (EPOCH, ("epoch", write))
        case ListJobs():
            yield JOBS, ("jobs",)
        case ScanExpired(since_ms, jobs):
            yield from [(job, ("look_at", since_ms)) for job in jobs] if cluster else [(EPOCH, ("look", since_ms))]
        case Heartbeat(job, slot_ms, token, lease_ms, checkpoint):
            yield job, ("heartbeat", slot_ms, token, lease_ms, checkpoint)
        case Release(job, slot_ms, token, checkpoint):
            yield job, ("release", slot_ms, token, checkpoint)
        case GetRun(job, slot_ms):
            yield job, ("get", slot_ms)


def read(call: Request, whose: Whose, told: Any, now_ms: int, epoch: str) -> Response:
    """What the script answered to a call; for States: of one job. Raises if its records are none of this library's."""
    match call:
        case ClaimRequest():
            if type(told) is int:
                return build_claim_response(call, "won", now_ms, epoch, (), told)
            outcome, job_epoch, interrupted, *row = told
            run = read_record(call.job, *row) if row else None
            return build_claim_response(call, outcome, now_ms, epoch or job_epoch, interrupted, run, job_epoch or None)
        case Heartbeat():
            return told if isinstance(told, str) else told == 1
        case Finish() | Release() | Cancel() | UpdateJobMetadata() | PutEntry():
            return told == 1
        case ListEntries():
            return sorted(map(tuple, told), key=lambda notice: notice[1:])
        case Ping():
            return Pong(from_ms(now_ms), told)
        case GetRun() | ListRuns():
            found = [read_record(str(whose), *row) for row in told if row[0]]
            return next(iter(found), None) if type(call) is GetRun else found
        case GetJobStates():
            running, notes, counts, newest = told
            records = [[read_record(str(whose), *row) for row in rows if row[0]] for rows in (running, newest)]
            unfinished = tuple(sorted(records[0], key=lambda record: record.slot_ms))
            last = next(iter(records[1]), None)
            return JobState(str(whose), unfinished, validate_metadata(_read_notes(notes)), last, dict(counts))
        case ListJobs():
            return sorted(told)
        case ScanExpired():
            running, rows = told
            adrift = tuple(skip_invalid(lambda row: read_record(_job_of(row[0]), *row[1:]), rows))
            return ExpiredRuns(
                now_ms, epoch, running, adrift, (whose,) if isinstance(whose, str) and not running else ()
            )
    return told


def seen(parts: list[Any]) -> ExpiredRuns | StoreError:
    """What was seen of several jobs of a cluster, as one answer. Those that can't be read tell that by themselves."""
    sights = [part for part in parts if isinstance(part, ExpiredRuns)]
    if not sights:
        return StoreError(str(parts[0]), transient=parts[0].transient, job=parts[0].job)
    return sights[0]._replace(
        running=sum(sight.running for sight in sights),
        expired=tuple(record for sight in sights for record in sight.expired),
        idle=tuple(job for sight in sights for job in sight.idle),
    )


def _job_of(key: str) -> str:
    """The job that a key is of. See `keys`."""
    return unquote(key.partition("{")[2].partition(":")[2].partition("}")[0], errors="surrogatepass")


def read_record(job: str, text: str, checkpoint: Any, past: Any) -> Record:
    """A run from its three fields, the last two of which may be missing."""
    f"{text}{checkpoint}{past}".encode()  # bytes that are no UTF-8 came as lone surrogates
    attempts = tuple(PastAttempt(*json.loads(line)) for line in past.splitlines()) if past else ()
    fields: list[Any] = [job, *_FIELDS(json.loads(text)), checkpoint or None, attempts]
    return validate_record(Record(*fields))
