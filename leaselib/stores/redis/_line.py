"""RedisLine: how calls travel to the servers and back.

To a server alone, a trip is one script. In a cluster a script may touch one hash slot only: there each job has its own,
and those for one node travel together.
"""

from __future__ import annotations

import functools
import json
import logging
import operator
import re
from collections.abc import Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any

import redis
from redis.crc import key_slot

from leaselib._model.records import ClaimResponse
from leaselib._model.requests import (
    READ_REQUESTS,
    Finish,
    GetJobStates,
    Ping,
    Purge,
    Request,
    Response,
    ScanExpired,
    UpdateJobMetadata,
)
from leaselib._util import clock, randomness
from leaselib.errors import StoreError
from leaselib.stores._connection import Deadline
from leaselib.stores.redis import _script
from leaselib.stores.redis._script import Script, Whose
from leaselib.stores.redis._url import Address
from leaselib.stores.redis._wire import Wire, name_of, to_store_error

if TYPE_CHECKING:
    from leaselib.stores.redis import RedisStore

CALLS_A_SCRIPT = 100  # a few milliseconds, in which the server does nothing else
REDIRECTS = 5
REGISTER_AGAIN_NS = 60_000_000_000
_REFUSED = re.compile(r"(?:^|[-: ])(?!WRONGTYPE)[A-Z]{3,} |executing the script|ommands? (called|not allowed)")
"""A server's refusal of what a script does; any other error there comes of what is stored."""
_TROUBLE = (redis.RedisError, OSError, StoreError, ValueError)  # no answer, or one that isn't the script's
_log = logging.getLogger("leaselib.store")


@functools.lru_cache(maxsize=10_000)
def hash_slot(namespace: str, whose: Whose) -> int:
    """Where keys live in a cluster."""
    return int(key_slot(_script.keys(namespace, whose)[0].encode()))


class RedisLine:
    """See Line. One connection; in a cluster one to each node that it had calls for."""

    def __init__(self, store: RedisStore) -> None:
        self._store, self._route, self._cluster = store, store.route, store.scattered
        self._wires: dict[Address | None, Wire] = {}

    def close(self) -> None:
        while self._wires:
            self._wires.popitem()[1].close()

    def places(self, jobs: Sequence[str], timeout: float) -> list[str]:
        try:
            nodes = self._route.nodes(Deadline(timeout))
            return [name_of(nodes[hash_slot(self._store.namespace, job)]) for job in jobs]
        except _TROUBLE as error:
            raise self._error(error) from error

    def execute(self, calls: Sequence[Request], timeout: float) -> list[Response | StoreError]:
        try:
            return self._trip(calls, Deadline(timeout))
        except BaseException as error:
            self.close()
            if isinstance(error, _TROUBLE):
                return [self._error(error) for _ in calls]
            raise  # an interrupt: the answer may still arrive on that connection

    def _trip(self, calls: Sequence[Request], deadline: Deadline) -> list[Response | StoreError]:
        kinds = set(map(type, calls)) - READ_REQUESTS - {Purge}
        writes = not kinds <= {Ping} or any(type(call) is Ping and call.write for call in calls)
        begins = bool(kinds) and (writes or not self._store.only_looks)
        scripts = self._scripts(calls, deadline)
        self._carry(scripts, randomness.SYSTEM.token() if begins else "", writes, deadline)
        parts: list[list[Any]] = [[] for _ in calls]
        for script in scripts:
            self._read(script, calls, parts)
        whole = {GetJobStates: _whole, ScanExpired: _script.seen}
        answers = [
            whole.get(type(call), operator.itemgetter(0))(found) for call, found in zip(calls, parts, strict=True)
        ]
        if self._store.wait_replicas:
            self._wait(scripts, calls, answers, deadline)
        if self._cluster:
            self._register(calls, answers, deadline)
        for number, call in enumerate(calls):
            if type(call) is Purge and type(told := parts[number][0]) is list:
                answers[number], unlisted = told
                if unlisted and self._cluster:
                    self._store.registered.pop(call.job, None)
                    self._change_list("SREM", [call.job], deadline)
        return answers

    def _scripts(self, calls: Sequence[Request], deadline: Deadline) -> list[Script]:
        space, scripts, nodes = self._store.namespace, [], self._route.nodes(deadline)
        latest: dict[int, Script] = {}
        for number, call in enumerate(calls):
            for whose, words in _script.asks(call, self._cluster):
                slot = hash_slot(space, whose) if self._cluster else 0
                script = latest.get(slot)
                if script is None or len(script.calls) == CALLS_A_SCRIPT:
                    script = latest[slot] = Script(space, nodes[slot], not self._cluster)
                    scripts.append(script)
                script.calls.append((number, whose, words))
        return scripts

    def _carry(self, scripts: list[Script], fresh: str, writes: bool, deadline: Deadline) -> None:
        """Has each script answered. Each node gets all of its scripts at once, and a share of the time."""
        for _ in range(REDIRECTS):
            places: dict[Address | None, list[Script]] = {}
            for script in scripts:
                script.reply = None
                places.setdefault(script.place, []).append(script)
            for number, (place, group) in enumerate(places.items()):
                share = Deadline(deadline.left() / (len(places) - number))
                try:
                    wire = self._wire(place, share)
                    wire.send(b"".join([script.packed(fresh, writes) for script in group]), share)
                    for script in group:
                        if script.asking:
                            wire.answer()
                        script.reply = wire.answer()
                except _TROUBLE as error:
                    self._drop(place)
                    for script in group:
                        script.reply = error if script.reply is None else script.reply
            for script in scripts:
                if script.asking and isinstance(script.reply, redis.exceptions.TryAgainError):
                    self._begin_there(script, fresh, writes, deadline)
            scripts = [script for script in scripts if self._goes_again(script)]
            if not scripts:
                return

    def _wire(self, place: Address | None, deadline: Deadline) -> Wire:
        wire = self._wires.get(place)
        if wire is not None and not (wire.usable() and self._route.leads_to(wire, deadline)):
            self._wires.pop(place).close()
        if place not in self._wires:
            self._wires[place] = self._route.connect(place, deadline)
        return self._wires[place]

    def _drop(self, place: Address | None) -> None:
        """After any trouble: the next trip connects anew, and asks anew who is the primary, or has the hash slot."""
        self._route.distrust(place)
        if place in self._wires:
            self._wires.pop(place).close()

    def _goes_again(self, script: Script) -> bool:
        """Whether the server hasn't got the script, or another node has the hash slot."""
        reply = script.reply
        if isinstance(reply, redis.exceptions.NoScriptError):
            script.loaded = False
            return True
        if script.place is None or not isinstance(reply, redis.exceptions.AskError):  # a MovedError is one, too
            return False
        script.asking = not isinstance(reply, redis.exceptions.MovedError)
        if not script.asking:
            self._route.distrust(script.place)
        script.place = reply.host.strip("?") or script.place[0], reply.port
        return True

    def _begin_there(self, script: Script, fresh: str, writes: bool, deadline: Deadline) -> None:
        """For a job that begins while its hash slot moves: the next node refuses a script if it lacks one of its keys.

        Keys that aren't on the node before either are nowhere: then a script that declares one key alone may begin
        them. Else the job is half moved, and has to wait for the rest.
        """
        _, _, _, *keys, said = replace(script, asking=False).packed(fresh, writes).split(b"\r\n")[2::2]
        before = None
        try:
            before = self._route.nodes(deadline)[hash_slot(self._store.namespace, script.calls[0][1])]
            wire = self._wire(before, deadline)
            if any(type(wire.ask("HGET", key, "", deadline=deadline)) is not redis.exceptions.AskError for key in keys):
                return
            text, wire = _script.text_and_digest()[0], self._wire(script.place, deadline)
            wire.ask("ASKING", deadline=deadline)
            text = b"local KEYS = {unpack(ARGV, 2)}\n" + text
            script.reply = wire.ask("EVAL", text, 1, keys[0], said, *keys, deadline=deadline)
        except _TROUBLE as error:
            self._drop(before)
            script.reply = error

    def _read(self, script: Script, calls: Sequence[Request], parts: list[list[Any]]) -> None:
        """Adds what the script answered to the parts of each call's answer."""
        try:
            if isinstance(script.reply, Exception):
                raise script.reply
            now_ms, epoch, *told = json.loads(str(script.reply, "utf-8", "surrogateescape"))
        except (*_TROUBLE, TypeError) as error:
            self._drop(script.place)
            for number, whose, _ in script.calls:
                parts[number].append(self._error(error, whose))
            return
        for (number, whose, _), answer in zip(script.calls, told, strict=True):
            parts[number].append(self._judged(calls[number], whose, answer, now_ms, epoch or self._store.epoch))

    def _judged(self, call: Request, whose: Whose, told: Any, now_ms: int, epoch: str) -> Response | StoreError:
        try:
            if type(told) is dict and told:  # Lua's empty list is {}
                if _REFUSED.search(told["error"]):
                    return self._error(redis.ResponseError(told["error"]), whose)
                raise ValueError(told["error"])
            found = _script.read(call, whose, told, now_ms, epoch)
        except (ValueError, TypeError, KeyError, OverflowError, RecursionError) as error:
            return StoreError(
                f"the stored records of the job {whose!r} are malformed: {error!s:.300}. See who wrote them: a newer "
                f"leaselib reads its own; else `leaselib purge --force URL JOB` removes all records of the job",
                job=str(whose),
            )
        if self._cluster and whose is _script.EPOCH:
            self._store.epoch = found.epoch
        return found

    def _error(self, error: Exception, whose: Whose = _script.EPOCH) -> StoreError:
        """In a cluster, trouble with one node is that of its jobs. It passes, whatever it is: others may take over."""
        known = error if isinstance(error, StoreError) else to_store_error(error, self._store.target.shown)
        return StoreError(str(known), transient=True, job=whose) if self._cluster and isinstance(whose, str) else known

    def _wait(self, scripts: list[Script], calls: Sequence[Request], answers: list[Any], deadline: Deadline) -> None:
        """Has replicas confirm what matters after a failover: starts, ends, and what was written to see if it works.

        Heartbeats go on without them: a lease that a failover shortens is renewed, or its runner refused.
        """
        matter: dict[Address | None, list[tuple[int, Whose]]] = {}
        for script in scripts:
            for number, whose, _ in script.calls:
                if _matters(calls[number], answers[number]):
                    matter.setdefault(script.place, []).append((number, whose))
        for place, there in matter.items():
            wanted, wait_s = self._store.wait_replicas, min(self._store.wait_timeout, deadline.left() * 0.6)
            try:
                wire = self._wires.get(place)  # None: something else went wrong there
                had: Any = wire.ask("WAIT", wanted, max(1, int(wait_s * 1000)), deadline=deadline) if wire else 0
            except _TROUBLE as error:
                had = error
            if isinstance(had, int) and had >= wanted:
                continue
            self._drop(place)  # this may be a primary that was cut off, and another one by now
            few = f"{self._store.target.shown}: {had} instead of {wanted} replicas had it after {wait_s:.3g} s"
            for number, whose in there:
                why = had if isinstance(had, Exception) else StoreError(few, transient=True)
                answers[number] = self._error(why, whose)
                answers[number].unreplicated = True

    def _register(self, calls: Sequence[Request], answers: list[Any], deadline: Deadline) -> None:
        """In a cluster: adds jobs that started a run or were steered to the set of jobs, which has a node of its own.

        Once a minute for each job, as that node may have been away, or have lost its data.
        """
        store, now_ns = self._store, clock.SYSTEM.boot_ns()
        jobs = [a.record.job for a in answers if type(a) is ClaimResponse and a.outcome == "won" and a.record]
        jobs += [
            call.job
            for call, told in zip(calls, answers, strict=True)
            if type(call) is UpdateJobMetadata and told is True
        ]
        new = [job for job in jobs if store.registered.get(job, 0) <= now_ns]
        if new:
            store.registered.update(dict.fromkeys(new, now_ns + REGISTER_AGAIN_NS))
            self._change_list("SADD", new, deadline)

    def _change_list(self, command: str, jobs: list[str], deadline: Deadline) -> None:
        store, place = self._store, None
        share = Deadline(min(1.0, deadline.left() / 4))  # a win doesn't wait for longer
        try:
            place = self._route.nodes(share)[hash_slot(store.namespace, _script.JOBS)]
            key, _ = _script.keys(store.namespace, _script.JOBS)
            said = self._wire(place, share).ask(command, key, *jobs, deadline=share)
            if isinstance(said, Exception):
                raise said
        except _TROUBLE as error:  # the wins stand
            self._drop(place)
            _log.warning("the set of jobs could not be changed, so `leaselib status` may list other jobs: %s", error)


def _whole(parts: list[Any]) -> list[Any] | StoreError:
    """What was found of several jobs, also errors about single ones; or what is wrong with the store as a whole."""
    return next((part for part in parts if isinstance(part, StoreError) and part.job is None), parts)


def _matters(call: Request, answer: Any) -> bool:
    won = type(answer) is ClaimResponse and answer.outcome == "won"
    return won or (type(call) is Finish and answer is True) or (type(call) is Ping and call.write)
