"""Connections to Redis and Valkey servers, how a line finds the right one, and what errors mean.

redis-py connects and speaks the protocol. How long that may take in all is decided here, and nothing is tried again
behind the caller's back. What a Route has learned is shared by the lines of a store, and replaced as a whole.
"""

from __future__ import annotations

import re
import socket
import threading
from contextlib import closing, suppress
from typing import Any

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from leaselib._util import clock, threads
from leaselib.errors import StoreError
from leaselib.stores._connection import Deadline
from leaselib.stores.redis._url import Address, Target

SLOTS = 16384
ANSWER_HOLDS_NS, SILENCE_HOLDS_NS = 100_000_000, 2_000_000_000
"""After so long sentinels are asked again who is the primary. They leave an old one as it is for 10 s after they have
named another, also in a planned failover: it would go on taking claims."""
_ADVICE = {
    "unknown command .sentinel": "is no sentinel; write the sentinels' own host:port into the URL, or redis:// to go to the server itself",
    r"unknown (\w+ )?command|unsupported command|not support|command is not available|bad lua script": "refuses a command that leaselib needs: it was renamed or switched off, or a proxy on the way doesn't know it; "
    "allow it, or write a server into the URL that has it",
    "non deterministic": "replicates whole scripts; send it CONFIG SET lua-replicate-commands yes, then CONFIG REWRITE",
    "(noperm|no permission).*sentinel": "has sentinels that don't let their user ask for the primary; send each of them "
    "ACL SETUSER <user> +sentinel|get-master-addr-by-name",
    "noauth|wrongpass|authenticat|authorizat|password": "refused the user or the password; mend the URL (for sentinels ?sentinel_username= and ?sentinel_password=) "
    "or the server's ACL",
    "noperm|no permission|acl failure|executing the script can't": "doesn't allow this user what leaselib needs; grant it with the ACL SETUSER line of leaselib's page on stores",
    r"\bmoved|crossslot": "is a node of a Redis Cluster; write redis+cluster:// into the URL",
    "cluster support disabled": "is no Redis Cluster; write redis:// into the URL",
    "db index|in cluster mode|invalid database": "has no such database; write another number into the URL",
    "certificate_verify_failed": "has a certificate that was refused; connect by a name that it holds (a cluster's nodes announce theirs by "
    "cluster-announce-hostname and cluster-preferred-endpoint-type hostname), and name the authority that signed "
    "it with ?ssl_ca_certs=FILE",
}
"""What doesn't pass by itself, by words of the server or of the driver's classes, and what helps. The first counts, as
what the server quotes of an unknown command may hold any of the others."""
_PLACES = re.compile(r"\S+:[0-9]+|\S*/\S+|the name '\S+'")  # hosts and files may have such words as names


def name_of(place: Address | None) -> str:
    """A cluster's node, for people; empty for an only server."""
    return "" if place is None else f"{place[0]}:{place[1]}"


class Wire:
    """One open connection."""

    def __init__(self, driver: Any, deadline: Deadline) -> None:
        """Half of the time is for connecting: there may be a second address to try, and the server has to answer."""
        driver.socket_timeout = driver.socket_connect_timeout = deadline.left() / 2
        driver.lib_name = driver.lib_version = driver.driver_info = None  # to introduce itself costs time, and rights
        driver.connect()
        self._driver, self._deadline, self.close = driver, deadline, driver.disconnect
        self._served = False
        self.primary: Address | None = None  # the address that sentinels gave
        self.ask_again_ns = 0  # and from when on it has to be looked at again

    def send(self, packed: bytes, deadline: Deadline) -> None:
        """Sends commands, whose answers have to come by the deadline."""
        self._deadline = deadline
        self._driver._sock.settimeout(deadline.left())
        self._driver.send_packed_command([packed], check_health=False)

    def answer(self) -> Any:
        """The next answer; an error that the server gave is one too."""
        self._driver._sock.settimeout(self._deadline.left())
        try:
            answer = self._driver.read_response()
        except redis.ResponseError as error:
            answer = error
        except redis.ConnectionError as error:
            if self._served and type(error) is redis.ConnectionError:  # whose words would have TLS suspected
                raise redis.ConnectionError("it was lost while in use") from error
            raise
        self._served = True
        return answer

    def ask(self, *words: Any, deadline: Deadline) -> Any:
        """The answer to one command."""
        self.send(b"".join(self._driver.pack_command(*words)), deadline)
        return self.answer()

    def usable(self) -> bool:
        """Whether it is still open: servers close what is idle. And nothing has arrived that nobody asked for."""
        try:
            return not self._driver.can_read()
        except redis.ConnectionError:
            return False


class Route:
    """Where the servers are that a URL leads to. Without any, its methods raise a RedisError or an OSError."""

    def __init__(self, target: Target) -> None:
        self._target = target
        self._addresses = target.addresses  # of sentinels, or of a cluster's nodes; who answered last comes first
        self._lookups: dict[str, threading.Thread] = {}
        self._nodes: list[Address | None] = [] if target.kind == "cluster" else [None]

    def connect(self, address: Address | None, deadline: Deadline) -> Wire:
        """A new connection: to that node of a cluster, else to the primary."""
        if self._target.kind != "sentinel":
            return self._open(address or self._addresses[0], self._target.options, deadline)
        holds_ns, primary = clock.SYSTEM.boot_ns() + ANSWER_HOLDS_NS, self._primary(deadline)
        wire = self._open(primary, self._target.options, deadline)
        wire.primary, wire.ask_again_ns = primary, holds_ns
        role = wire.ask("ROLE", deadline=deadline)
        if isinstance(role, list) and role[0] != b"master":  # a user without the right to ask is let through
            wire.close()
            raise redis.ConnectionError("what the sentinels call the primary is a replica, whose data may be old")
        return wire

    def leads_to(self, wire: Wire, deadline: Deadline) -> bool:
        """Whether sentinels have named no other primary since. If none of them can be asked, it goes on being it."""
        now_ns = clock.SYSTEM.boot_ns()
        if wire.primary is None or now_ns < wire.ask_again_ns:
            return True
        try:
            wire.ask_again_ns = now_ns + ANSWER_HOLDS_NS
            return self._primary(Deadline(deadline.left() / 4)) == wire.primary
        except (redis.RedisError, OSError):
            wire.ask_again_ns = clock.SYSTEM.boot_ns() + SILENCE_HOLDS_NS
            return True

    def _primary(self, deadline: Deadline) -> Address:
        host, port = self._ask_around("SENTINEL", "GET-MASTER-ADDR-BY-NAME", self._target.master, deadline=deadline)
        return host.decode(), int(port)

    def nodes(self, deadline: Deadline) -> list[Address | None]:
        """By hash slot, the node of a cluster that serves it; None if nobody does. Of an only server: [None]."""
        nodes = self._nodes
        if not nodes:
            nodes = [None] * SLOTS
            for first, last, (host, port, *_), *_ in self._ask_around("CLUSTER", "SLOTS", deadline=deadline):
                place = (host.decode() if host not in (None, b"", b"?") else self._addresses[0][0]), port
                nodes[first : last + 1] = [place] * (last + 1 - first)
            known = dict.fromkeys([self._addresses[0], *filter(None, nodes), *self._target.addresses])
            self._nodes, self._addresses = nodes, tuple(known)
        return nodes

    def distrust(self, place: Address | None) -> None:
        """After trouble there others are asked first: who was cut off with an old primary knows of no other."""
        last = place or self._addresses[0]
        self._addresses = (*(address for address in self._addresses if address != last), last)
        if self._target.kind == "cluster":
            self._nodes = []

    def _open(self, address: Address, options: dict[str, Any], deadline: Deadline) -> Wire:
        host, port = address
        manners: dict[str, Any] = {**options, "protocol": 2, "retry": Retry(NoBackoff(), 0)}
        if self._target.kind == "unix":
            unix: Any = redis.UnixDomainSocketConnection
            return Wire(unix(path=host, **manners), deadline)
        self._look_up(host, deadline.left())
        kind: Any = redis.SSLConnection if self._target.tls else redis.Connection
        return Wire(kind(host=host, port=port, socket_keepalive=True, **manners), deadline)

    def _look_up(self, host: str, wait_s: float) -> None:
        """Waits until the resolver, which takes no time-out, has answered once. A hanging one costs a thread a name."""

        def resolve() -> None:
            with suppress(OSError, UnicodeError):  # the driver asks again
                socket.getaddrinfo(host, None)

        thread = self._lookups.get(host)
        if thread is None or not thread.is_alive():
            with suppress(RuntimeError):  # no more threads, as while the interpreter ends: the driver asks alone
                thread = self._lookups[host] = threads.spawn(f"lookup-{host}", resolve)
        if thread is not None:
            thread.join(wait_s)
            if thread.is_alive():
                raise TimeoutError(f"the name {host!r} was not looked up in time")

    def _ask_around(self, *words: str, deadline: Deadline) -> list[Any]:
        """The first answer that a sentinel, or a node, gives. Each gets a share of the time, and some is left."""
        options = self._target.sentinel_options if words[0] == "SENTINEL" else self._target.options
        failures: list[str] = []
        addresses = self._addresses
        for number, address in enumerate(addresses):
            share = Deadline(deadline.left() / (len(addresses) - number + 1))
            try:
                with closing(self._open(address, options, share)) as wire:
                    answer = wire.ask(*words, deadline=share)
            except (redis.RedisError, OSError) as error:
                answer = error
            if isinstance(answer, list) and answer:  # a node that belongs to no cluster knows of no slots
                self._addresses = tuple(dict.fromkeys([address, *addresses]))
                return answer
            failures.append(f"{name_of(address)}: {type(answer).__name__} {answer or 'knows no ' + words[-1]}")
        raise redis.ConnectionError("; ".join(failures))


def to_store_error(error: Exception, shown: str) -> StoreError:
    """The StoreError for whatever a trip ran into. `shown`: the URL without its secrets."""
    said = "".join(filter(str.isprintable, f"{type(error).__name__}: {error}"))[:300]
    heard = _PLACES.sub("", said)
    for words, advice in _ADVICE.items():
        if re.search(words, heard, re.IGNORECASE):
            return StoreError(f"{shown} {advice} ({said})")
    if re.search("SSL|Timeout connecting|closed by server|reset by peer|violation of protocol", said):
        said += "; rediss:// is for a server that speaks TLS on that port, redis:// for one that doesn't, and "
        said += "?ssl_certfile=FILE&ssl_keyfile=FILE for one that asks for a certificate of yours"
    return StoreError(f"{shown} can't be used for now ({said})", transient=True)
