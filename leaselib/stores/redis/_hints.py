"""Carry hints by PUBLISH and SUBSCRIBE. `stores._hints` explains hints.

A cluster forwards each message to all of its nodes, so the sender and the listener may use any. PUBLISH never waits for
a listener. The server disconnects one that stops reading, at the `client-output-buffer-limit` for `pubsub`.
"""

from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from urllib.parse import quote

import redis

from leaselib._leases.time_limits import DEFAULT_TIMEOUT_S
from leaselib.errors import StoreError
from leaselib.stores._connection import Deadline
from leaselib.stores.redis._config import RedisConfig
from leaselib.stores.redis._errors import DRIVER_ERRORS, is_refusal, is_unsupported, to_store_error
from leaselib.stores.redis._keys import Keyspace
from leaselib.stores.redis._transport.node import NodeConnection
from leaselib.stores.redis._transport.topology import Topology

HINT_ACL_RULES = "&leaselib:* +publish +subscribe"
"""The permissions for hints. Jobs also run without them."""
SEND_S = 0.01
"""The limit for passing a message to the kernel, which takes any time only if the socket's buffer is full."""


def channel_of(config: RedisConfig) -> str:
    """Return the channel of a store's database and namespace. All databases of a server share their channels."""
    return f"leaselib:{quote(config.namespace, safe='')}:hints:{config.server_options.get('db') or 0}"


class RedisListener:
    """Implements `HintListener`."""

    def __init__(self, config: RedisConfig, topology: Topology) -> None:
        self._config = config
        self._topology = topology
        self._connection: NodeConnection | None = None
        self._messages: deque[bytes] = deque()

    def subscribe(self, timeout: float) -> None:
        deadline = Deadline(timeout)
        with self._translating_errors():
            if self._connection is None:
                hash_slot = Keyspace(self._config.namespace, is_cluster=self._config.is_cluster).hash_slot
                self._connection = self._topology.connect(self._topology.slot_map(deadline)[hash_slot], deadline)
            elif not self._topology.is_current(self._connection, deadline):
                raise redis.ConnectionError("the sentinels report another primary")
            self._connection.send_command("SUBSCRIBE", channel_of(self._config), deadline=deadline)
            while self._read_message(self._connection, deadline):
                pass  # Messages can precede the confirmation.

    def receive(self, wait_s: float) -> bytes | None:
        assert self._connection is not None
        with self._translating_errors():
            if not self._messages and self._connection.has_reply(wait_s):
                self._read_message(self._connection, Deadline(DEFAULT_TIMEOUT_S))
        return self._messages.popleft() if self._messages else None

    def close(self) -> None:
        if self._connection is not None:
            self._connection.close()

    def _read_message(self, connection: NodeConnection, deadline: Deadline) -> bool:
        """Read a reply, and keep it if it is a message. Return whether it was one."""
        match connection.read_reply(deadline):
            case [b"message", _, bytes(message)]:
                self._messages.append(message)
                return True
            case Exception() as error:
                raise error
        return False

    @contextmanager
    def _translating_errors(self) -> Iterator[None]:
        try:
            yield
        except DRIVER_ERRORS as error:
            url = self._config.masked_url
            if is_refusal(error):
                advice = f"For prompt starts, add these ACL rules to the user: {HINT_ACL_RULES}"
                raise StoreError(f"{url} denied permission to subscribe. {advice}") from error
            if is_unsupported(error):
                raise StoreError(f"{url} does not offer SUBSCRIBE.") from error
            raise to_store_error(error, url) from error
