"""The network between instances and the store, which delays, drops and duplicates batches."""

from dataclasses import dataclass, replace
from functools import partial

from leaselib import StoreError
from tests.search.seeded_core.plan import PAUSING_STORE, REJECTION, SLOW_STORE
from tests.support.harness import START_MS

MAX_LATENCY_MS = 12
"""The longest one-way latency without faults."""


@dataclass(frozen=True)
class Packet:
    """One copy of a batch, with its travel times. A `response_ms` of None means that the response is lost."""

    request_ms: int
    response_ms: int | None
    is_duplicate: bool = False


@dataclass(frozen=True)
class Route:
    """The copies of a batch that reach the store, and when the sender sees a connection reset, if ever."""

    packets: tuple[Packet, ...]
    reset_ms: int | None = None


def choose_route(rng, cluster, host, channel):
    """Decide what happens to a batch. Always draw five numbers, so that faults do not shift later draws."""
    request_ms = 1 + int(rng.random() * MAX_LATENCY_MS)
    response_ms = 1 + int(rng.random() * MAX_LATENCY_MS)
    request_draw = rng.random()
    response_draw = rng.random()
    duplicate_draw = rng.random()
    find = partial(cluster.injector.find, host=host)
    if find("cut") or (channel == "heartbeat" and find("cut-heartbeats")):
        return Route(packets=(), reset_ms=1 + int(request_draw * 20) if response_draw < 0.5 else None)
    if delay := find("delay"):
        request_ms += int(request_draw * delay.amount_ms)
        response_ms += int(response_draw * delay.amount_ms)
    if slow := cluster.injector.find(SLOW_STORE):
        request_ms += int(slow.amount_ms / 2 * (1 - request_draw / 5))
        response_ms += int(slow.amount_ms / 2 * (1 - response_draw / 5))
    if pausing := cluster.injector.find(PAUSING_STORE):
        paused_for_ms = (cluster.now_ms + request_ms - START_MS - pausing.at_ms) % (pausing.amount_ms + pausing.gap_ms)
        request_ms += max(0, pausing.amount_ms - paused_for_ms)
    if (hold := find("hold")) and request_draw < 0.5:
        request_ms += hold.amount_ms
    reset_ms = None
    if find("drop-responses"):
        response_ms = None
        reset_ms = request_ms + 5 if response_draw < 0.5 else None
    packet = Packet(request_ms=request_ms, response_ms=response_ms)
    duplicate = find("duplicate")
    if duplicate is None:
        return Route(packets=(packet,), reset_ms=reset_ms)
    lag_ms = duplicate.amount_ms or int(duplicate_draw * 2_000)
    if request_draw < 0.3 and not duplicate.amount_ms:
        # Late enough for a takeover to come first, but before the cluster has to recover.
        lag_ms = max(lag_ms, min(10 * lag_ms, START_MS + cluster.plan.faults_end_ms - cluster.now_ms))
    return Route(packets=_duplicated(packet, lag_ms, response_draw), reset_ms=reset_ms)


def _duplicated(packet, lag_ms, draw):
    """Return a packet and its duplicate. Sometimes the original's response arrives last, or is lost."""
    duplicate = replace(packet, request_ms=packet.request_ms + 1 + lag_ms, is_duplicate=True)
    if packet.response_ms is None or draw >= 0.4:
        return packet, duplicate
    response_ms = packet.response_ms + lag_ms + MAX_LATENCY_MS if draw < 0.2 else None
    return replace(packet, response_ms=response_ms), duplicate


class Transmission:
    """A batch in flight. The sender receives whichever comes first: responses, a reset or the timeout."""

    def __init__(self, member, batch, on_responses):
        self._member = member
        self._cluster = member.world
        self._batch = batch
        self._on_responses = on_responses
        self._completed = False

    def send(self, route):
        cluster = self._cluster
        for packet in route.packets:
            cluster.at(cluster.now_ms + packet.request_ms, None, partial(self._arrive, packet))
        if route.reset_ms is not None:
            cluster.at(cluster.now_ms + route.reset_ms, self._member, partial(self._fail, "connection reset"))
        cluster.at(cluster.now_ms + self._batch.timeout_ms, self._member, partial(self._fail, "timed out"))

    def _errors(self, message, *, transient=True):
        return [StoreError(message, transient=transient)] * len(self._batch.requests)

    def _fail(self, message):
        if not self._completed:
            self._complete(self._errors(message))

    def _reply(self, packet, responses, wait_ms=0):
        if packet.response_ms is not None:
            complete = partial(self._complete, responses, from_duplicate=packet.is_duplicate)
            self._cluster.at(self._cluster.now_ms + wait_ms + packet.response_ms, self._member, complete)

    def _complete(self, responses, *, from_duplicate=False):
        if self._completed:
            return
        self._completed = True
        if from_duplicate:
            self._cluster.counts["response to a duplicate"] += 1
        self._on_responses(responses)

    def _arrive(self, packet):
        injector = self._cluster.injector
        if injector.old_primary is not None and self._member.host in injector.old_primary.hosts:
            self._arrive_at_old_primary(injector.old_primary, packet)
        elif frozen := injector.find("freeze-store"):
            thaw_ms = START_MS + frozen.end_ms + 1 + (packet.response_ms or 0)
            self._cluster.at(thaw_ms, None, partial(self._arrive, packet))
        elif injector.find("outage"):
            self._reply(packet, self._errors("connection refused"))
        elif injector.find(REJECTION):
            self._cluster.counts["rejected"] += 1
            self._reply(packet, self._errors("wrong password", transient=False))
        elif injector.find("refuse-writes") and self._batch.writes:
            self._reply(packet, self._errors("out of memory"))
        elif injector.find("fail-heartbeats"):
            self._reply(packet, self._execute_except_heartbeats())
        else:
            self._reply(packet, self._cluster.store.execute([request.body for request in self._batch.requests], 1))

    def _execute_except_heartbeats(self):
        responses = self._errors("heartbeat failed")
        for index, request in enumerate(self._batch.requests):
            if request.kind != "heartbeat":
                (responses[index],) = self._cluster.store.execute([request.body], 1)
        return responses

    def _arrive_at_old_primary(self, primary, packet):
        if self._batch.writes and self._cluster.now_ms >= primary.read_only_from_ms:
            self._cluster.counts["refused by the old primary"] += 1
            self._reply(packet, self._errors("not enough good replicas to write"))
        else:
            responses, wait_ms = primary.execute(self._batch)
            self._reply(packet, responses, wait_ms)
