"""How the rules carry out a call on a table: an open transaction on a namespace of a store that runs them itself."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from leaselib._model import requests, rules
from leaselib._model.records import ClaimRequest, ClaimResponse, Pong
from leaselib._util.clock import from_ms

if TYPE_CHECKING:
    from leaselib.stores._memory import MemoryTable
    from leaselib.stores.sqlite._table import SQLiteTable


def carry_out(table: MemoryTable | SQLiteTable, call: requests.Request) -> requests.Response:  # noqa: C901  a case for each kind of call
    """Reads all that the call needs before it writes, so that what can't be read stays as it is."""
    match call:
        case ClaimRequest():
            return _claim(table, call)
        case requests.Heartbeat(job, slot_ms, token, lease_ms, checkpoint):
            written = rules.heartbeat(table.get(job, slot_ms), token, lease_ms, checkpoint, table.now_ms)
            accepted = written is not None and (written.error or True)
        case requests.Finish(job, slot_ms, token, status, error, words):
            accepted, written = rules.finish(table.get(job, slot_ms), token, status, error, table.now_ms, words)
        case requests.Release(job, slot_ms, token, checkpoint):
            accepted, written = rules.release(table.get(job, slot_ms), token, checkpoint, table.now_ms)
        case requests.Cancel(job, slot_ms, error):
            accepted, written = rules.cancel(table.get(job, slot_ms), error, table.now_ms)
        case requests.UpdateJobMetadata(job, notes):
            table.set_meta(job, rules.steer(table.known(job), json.loads(notes)))
            return True
        case requests.PutEntry():
            return table.post(*call)
        case requests.ListEntries(kind, since_ms):
            return table.board(kind, since_ms)
        case requests.Purge(job, force):
            slots = table.slots(job, not force)
            stays = len(slots) < len(table.slots(job, False))
            left = rules.purge(table.meta(job), slots, stays, table.now_ms)
            table.drop(job, slots)
            if left is None:
                table.forget(job)
            elif slots:
                table.set_meta(job, left)
            return len(slots)
        case requests.Ping(write, _):
            if write:
                table.touch()
            return Pong(from_ms(table.now_ms), table.epoch)
        case requests.GetRun(job, slot_ms):
            return table.get(job, slot_ms)
        case requests.GetJobStates(jobs, counted):
            return [table.state(job, counted) for job in jobs]
        case requests.ScanExpired(since_ms, _):
            running, adrift = table.expired(since_ms)
            return requests.ExpiredRuns(table.now_ms, table.epoch, running, adrift)
        case requests.ListRuns(job, limit):
            return table.newest(job, limit)
        case requests.ListJobs():
            return table.jobs()
    if written is not None:
        if written.status != "running":
            meta = table.meta(written.job)
            table.set_meta(written.job, meta._replace(ended=meta.ended + 1))
        table.put(written)
    return accepted


def _claim(table: MemoryTable | SQLiteTable, request: ClaimRequest) -> ClaimResponse:
    decision = rules.claim(table.view(request), request, table.now_ms, table.epoch)
    for record in decision.puts:
        table.put(record)
    if decision.drop:
        table.drop(request.job, decision.drop)
    if decision.meta is not None:
        table.set_meta(request.job, decision.meta)
    return decision.answer
