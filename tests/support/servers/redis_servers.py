"""Find, start, kill and freeze Redis and Valkey servers, replicas and clusters.

Servers come from PATH or conda-forge. Tests that only read and write data can also use `LEASELIB_TEST_REDIS_URL` or
the official Docker image. A test is skipped if its server is unavailable.
"""

import contextlib
import functools
import itertools
import math
import os
import re
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from tests.support.programs import find_programs, skip_missing
from tests.support.servers.containers import container_port
from tests.support.servers.ports import free_port, reserve_port
from tests.support.servers.proxy import Proxy
from tests.support.stores import store_registry
from tests.support.waiting import until

URL_VARIABLE = "LEASELIB_TEST_REDIS_URL"
HASH_SLOTS = 16384
DEFAULT_OPTIONS = {"save": "", "appendonly": "no", "repl-diskless-sync-delay": "0", "repl-ping-replica-period": "1"}


@dataclass(frozen=True)
class Program:
    """A server executable."""

    path: Path
    kind: str
    version: str

    @property
    def label(self) -> str:
        """The kind and minor version, such as `redis-7.0`."""
        return f"{self.kind}-{'.'.join(self.version.split('.')[:2])}"


def _version_tuple(version: str) -> tuple[int, ...]:
    return tuple(map(int, version.split(".")))


@functools.cache
def programs() -> tuple[Program, ...]:
    """Return the installed servers, one for each kind and minor version."""
    paths = find_programs("redis-server") + find_programs("valkey-server")
    found: dict[str, Program] = {}
    for path in paths:
        output = subprocess.run([path, "--version"], capture_output=True, text=True, check=False)
        version = re.search(r"(Redis|Valkey) server v=(\d+\.\d+(?:\.\d+)?)", output.stdout)
        if version is not None:
            program = Program(path, version.group(1).lower(), version.group(2))
            found.setdefault(program.label, program)
    return tuple(found.values())


def need_program() -> Program:
    """Return the default server, or skip the test."""
    if not programs():
        skip_missing("redis-server")
    return programs()[0]


LABELS = ["redis", pytest.param("valkey", marks=pytest.mark.slow)]
"""Parameters that run a test on Redis and, with --slow, on Valkey."""
ALL_LABELS = ["redis-newest", *(pytest.param(label, marks=pytest.mark.slow) for label in ("redis-oldest", "valkey"))]
"""Parameters that run a test on the newest Redis and, with --slow, on the oldest Redis and Valkey."""


def program(label: str) -> Program:
    """Return the server for `redis`, `redis-newest`, `redis-oldest` or `valkey`, or skip the test."""
    if label == "redis":
        return need_program()
    kind = label.partition("-")[0]
    by_version = sorted(
        (found for found in programs() if found.kind == kind), key=lambda found: _version_tuple(found.version)
    )
    if not by_version:
        skip_missing(f"{kind}-server")
    if label != "redis-oldest":
        return by_version[-1]
    if len(by_version) < 2:
        skip_missing("a second version of redis-server")
    return by_version[0]


class RedisServer:
    """A server process that runs from construction until `close`. Usable as a context manager.

    Args:
        options: Server settings that extend DEFAULT_OPTIONS.
        program: The executable. Defaults to the first one found.
        port: The port. Defaults to a free one.
        environment: Additional environment variables.
        config: A sentinel's configuration file, with {port} and {folder} as placeholders.
    """

    def __init__(
        self,
        options: Mapping[str, str] | None = None,
        *,
        program: Program | None = None,
        port: int | None = None,
        environment: Mapping[str, str] | None = None,
        config: str | None = None,
    ) -> None:
        self.program = need_program() if program is None else program
        self.port = free_port() if port is None else port
        self.folder = Path(tempfile.mkdtemp(prefix="leaselib-redis-"))
        self.options = {**DEFAULT_OPTIONS, "bind": "127.0.0.1", "port": str(self.port), **(options or {})}
        self._config = config
        self._environment = {**os.environ, **(environment or {})}
        self._process: subprocess.Popen[bytes] | None = None
        try:
            self.start()
        except BaseException:
            self.close()
            raise

    def __enter__(self) -> RedisServer:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def start(self) -> None:
        """Start or restart the process, and wait until it responds."""
        argv = [str(self.program.path), *self._arguments()]
        with (self.folder / "server.log").open("ab") as log:
            self._process = subprocess.Popen(
                argv, cwd=self.folder, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=self._environment
            )
        store_registry.keep_process(self._process.pid)
        until(self._is_ready, f"{self.program.label} at port {self.port}")

    def _arguments(self) -> list[str]:
        if self._config is not None:
            config_file = self.folder / "server.conf"
            if not config_file.exists():  # A sentinel saves its state in this file.
                config_file.write_text(self._config.format(port=self.port, folder=self.folder))
            return [str(config_file), "--sentinel"]
        arguments = []
        for name, value in self.options.items():
            values = value.split() if name == "replicaof" else [value]
            arguments += [f"--{name}", *values]
        return arguments

    def _is_ready(self) -> bool:
        process = self._process
        assert process is not None
        assert process.poll() is None, f"{self.program.label} exited during startup: {self.log_tail()}"
        if "unixsocket" in self.options and not Path(self.options["unixsocket"]).exists():
            return False
        try:
            self.client().ping()
        except redis.AuthenticationError:
            return True
        except redis.ConnectionError, redis.TimeoutError:
            return False
        except redis.ResponseError:
            return True
        return True

    def log_tail(self) -> str:
        return (self.folder / "server.log").read_text(errors="replace")[-1500:]

    @property
    def pid(self) -> int:
        assert self._process is not None
        return self._process.pid

    def is_running(self) -> bool:
        return self._process is not None

    def client(self, **options: Any) -> redis.Redis:
        """Return a redis-py client that does not retry."""
        port = int(self.options["port"]) or None
        address: dict[str, Any] = {"host": "127.0.0.1", "port": port}
        if port is None:
            address = {"unix_socket_path": self.options["unixsocket"]}
        defaults = {"socket_timeout": 5, "protocol": 2, "decode_responses": True, "retry": Retry(NoBackoff(), 0)}
        return redis.Redis(**{**address, **defaults, **options})

    def url(self, **parameters: str) -> str:
        query = "&".join(f"{name}={value}" for name, value in parameters.items())
        return f"redis://127.0.0.1:{self.port}/0{'?' if query else ''}{query}"

    def kill(self) -> None:
        """Send SIGKILL and wait for the process to exit."""
        if self._process is not None:
            self._process.kill()
            self._process.wait(15)
            self._process = None

    def freeze(self) -> None:
        """Suspend the process. The kernel still accepts connections and data."""
        os.kill(self.pid, signal.SIGSTOP)

    def thaw(self) -> None:
        """Resume a frozen process."""
        os.kill(self.pid, signal.SIGCONT)

    def close(self) -> None:
        """Kill the process and delete its data."""
        self.kill()
        shutil.rmtree(self.folder, ignore_errors=True)

    def contents(self) -> dict[str, Any]:
        """Return all keys and their values."""
        admin = self.client()
        readers: dict[str, Callable[[str], Any]] = {
            "string": admin.get,
            "hash": admin.hgetall,
            "set": admin.smembers,
            "zset": lambda key: admin.zrange(key, 0, -1, withscores=True),
        }
        return {key: readers[admin.type(key)](key) for key in admin.scan_iter()}


def replica_of(
    primary: RedisServer, *, port: int | None = None, options: Mapping[str, str] | None = None
) -> RedisServer:
    """Start a synchronized replica. Pass `port` to make it reach the primary through a proxy."""
    address = f"127.0.0.1 {primary.port if port is None else port}"
    replica = RedisServer({"replicaof": address, **(options or {})}, program=primary.program)
    with contextlib.ExitStack() as failed:
        failed.callback(replica.close)
        wait_for_sync(primary, replica)
        failed.pop_all()
    return replica


def wait_for_sync(primary: RedisServer, replica: RedisServer) -> None:
    """Wait until the replica confirms a write."""
    until(lambda: replica.client().info("replication")["master_link_status"] == "up", "the replica's sync")

    def confirmed() -> bool:
        probe = primary.client().pipeline(transaction=False)
        replies: list[Any] = probe.set("probe", 1).wait(1, 500).delete("probe").execute()
        return bool(replies[1])

    until(confirmed, "the replica's first confirmation")


def sentinel(primary: RedisServer, *, down_after_ms: int = 2000) -> RedisServer:
    """Start a sentinel that monitors the primary as `jobs`, with a quorum of one."""
    config = (
        "port {port}\nbind 127.0.0.1\ndir {folder}\n"
        f"sentinel monitor jobs 127.0.0.1 {primary.port} 1\n"
        f"sentinel down-after-milliseconds jobs {down_after_ms}\n"
        "sentinel failover-timeout jobs 2000\n"
    )
    return RedisServer(program=primary.program, config=config)


def knows_replica(monitor: RedisServer) -> None:
    """Wait until the sentinel sees a healthy replica."""

    def found() -> bool:
        replicas: Any = monitor.client().sentinel_slaves("jobs")
        return any(replica["master-link-status"] == "ok" for replica in replicas)

    until(found, "the sentinel to see the replica")


class RedisCluster:
    """A cluster of three primaries, which starts without replicas. Usable as a context manager.

    Attributes:
        nodes: The primaries.
    """

    def __init__(
        self,
        *,
        program: Program | None = None,
        environment: Mapping[str, str] | None = None,
        options: Mapping[str, str] | None = None,
    ) -> None:
        self._start_node = functools.partial(self.node, program, environment, options)
        with contextlib.ExitStack() as started:
            self.nodes = [started.enter_context(self._start_node()) for _ in range(3)]
            self._join_nodes()
            self._closing = started.pop_all()

    def __enter__(self) -> RedisCluster:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self._closing.close()

    @staticmethod
    def node(
        program: Program | None = None,
        environment: Mapping[str, str] | None = None,
        options: Mapping[str, str] | None = None,
    ) -> RedisServer:
        """Start a cluster-enabled server that has not joined a cluster."""
        options = {
            "cluster-enabled": "yes",
            "cluster-node-timeout": "2000",
            "cluster-port": str(free_port()),
            "cluster-require-full-coverage": "no",
            **(options or {}),
        }
        program = need_program() if program is None else program
        port = None
        if program.kind == "redis" and int(program.version.split(".")[0]) < 7:
            del options["cluster-port"]  # Not configurable before Redis 7.
            port = _port_with_bus()
        return RedisServer(options, program=program, environment=environment, port=port)

    def _join_nodes(self) -> None:
        size = math.ceil(HASH_SLOTS / len(self.nodes))
        for index, node in enumerate(self.nodes):
            slots = range(HASH_SLOTS)[index * size : (index + 1) * size]
            node.client().execute_command("CLUSTER", "ADDSLOTS", *slots)
            node.client().config_set("cluster-announce-ip", "127.0.0.1")
        for node, peer in itertools.combinations(self.nodes, 2):
            _meet(node, peer)
        until(lambda: all(self._has_joined(node) for node in self.nodes), "the cluster to form")

    def reset(self) -> None:
        """Restart or thaw every node, wait until the cluster is healthy, and delete all data."""
        for node in self.nodes:
            if node.is_running():
                node.thaw()
            else:
                node.start()
        until(self.is_healthy, "the cluster to recover")
        for node in self.nodes:
            node.client().flushall()

    def is_healthy(self) -> bool:
        for node in self.nodes:
            client = node.client()
            if "cluster_state:ok" not in client.execute_command("CLUSTER", "INFO"):
                return False
            if "fail" in client.execute_command("CLUSTER", "NODES"):
                return False
        return True

    def other_node(self, *excluded: RedisServer) -> RedisServer:
        return next(node for node in self.nodes if node not in excluded)

    def node_of(self, namespace: str = "default") -> RedisServer:
        """Return the node that holds a namespace."""
        return self.owner(_hash_tag(namespace))

    def slot_of(self, namespace: str = "default") -> int:
        """Return a namespace's hash slot."""
        return self.slot(_hash_tag(namespace))

    def namespace_on(self, node: RedisServer) -> str:
        """Return the name of a namespace that the node holds."""
        names = (f"app-{number}" for number in itertools.count())
        return next(name for name in names if self.node_of(name) is node)

    def add_replica(self, primary: RedisServer) -> RedisServer:
        """Start a replica of a node, and wait until it can take over. It is closed with the cluster."""
        replica = self._closing.enter_context(self._start_node())
        replica.client().config_set("cluster-announce-ip", "127.0.0.1")
        for node in self.nodes:
            _meet(replica, node)
        until(lambda: self._role_seen_by(replica, primary) == "master", "the replica to meet its primary")
        replica.client().execute_command("CLUSTER", "REPLICATE", self.id_of(primary))
        self.wait_for_replica(primary, replica)
        return replica

    def wait_for_replica(self, primary: RedisServer, replica: RedisServer) -> None:
        """Wait until every node knows the replica, and until it has all that its primary has written so far."""
        until(lambda: all(self._role_seen_by(node, replica) == "slave" for node in self.nodes), "the replica's role")
        written = primary.client().info("replication")["master_repl_offset"]

        def has_caught_up() -> bool:
            info: Any = replica.client().info("replication")
            return bool(info["master_link_status"] == "up" and info["slave_repl_offset"] >= written)

        until(has_caught_up, "the replica's sync")

    def promote(self, replica: RedisServer, primary: RedisServer) -> None:
        """Fail over to a replica. That loses nothing if its primary is running, which then becomes the replica.

        This does what CLUSTER FAILOVER does, but without a vote, which the nodes would refuse soon after another one.
        """
        running = [node for node in (*self.nodes, replica) if node.is_running()]

        def current_epoch(node: RedisServer) -> str:
            return str(re.findall(r"cluster_current_epoch:(\d+)", node.client().execute_command("CLUSTER", "INFO"))[0])

        until(lambda: len(set(map(current_epoch, running))) == 1, "the nodes to agree on the configuration")
        if primary.is_running():
            primary.client().execute_command("CLIENT", "PAUSE", 60_000, "WRITE")
            self.wait_for_replica(primary, replica)
        replica.client().execute_command("CLUSTER", "FAILOVER", "TAKEOVER")
        self.nodes[self.nodes.index(primary)] = replica
        until(lambda: all(self._role_seen_by(node, replica) == "master" for node in running), "the failover")
        if primary.is_running():
            until(lambda: self._role_seen_by(primary, primary) == "slave", "the old primary to step down")
            primary.client().execute_command("CLIENT", "UNPAUSE")

    def _role_seen_by(self, observer: RedisServer, node: RedisServer) -> str | None:
        """Return `master` or `slave`, or None if the observer does not know the node."""
        listing = str(observer.client().execute_command("CLUSTER", "NODES"))
        role = re.search(rf"(?m)^{self.id_of(node)} \S+ \S*(master|slave)", listing)
        return role[1] if role else None

    def move_slot(self, slot: int, source: RedisServer, target: RedisServer, after_step: Callable[[], object]) -> None:
        """Migrate a hash slot, and call a function after each of `migration_steps`."""
        for _ in self.migration_steps(slot, source, target):
            after_step()

    def migration_steps(self, slot: int, source: RedisServer, target: RedisServer) -> Iterator[None]:
        """Migrate a hash slot as redis-cli does. Yield after the start, after each key, and after the end."""
        target.client().execute_command("CLUSTER", "SETSLOT", slot, "IMPORTING", self.id_of(source))
        source.client().execute_command("CLUSTER", "SETSLOT", slot, "MIGRATING", self.id_of(target))
        yield
        while keys := source.client().execute_command("CLUSTER", "GETKEYSINSLOT", slot, 1):
            source.client().execute_command("MIGRATE", "127.0.0.1", target.port, keys[0], 0, 5000)
            yield
        for node in (target, source, *self.nodes):
            node.client().execute_command("CLUSTER", "SETSLOT", slot, "NODE", self.id_of(target))
        yield

    def _has_joined(self, node: RedisServer) -> bool:
        info = str(node.client().execute_command("CLUSTER", "INFO"))
        slots: Any = node.client().execute_command("CLUSTER", "SLOTS")
        return "cluster_state:ok" in info and "cluster_known_nodes:3" in info and len(slots) == len(self.nodes)

    def url(self, **parameters: str) -> str:
        """Return a URL that lists only two of the nodes."""
        query = "&".join(f"{name}={value}" for name, value in parameters.items())
        hosts = ",".join(f"127.0.0.1:{node.port}" for node in self.nodes[:2])
        return f"redis+cluster://{hosts}{'?' if query else ''}{query}"

    def owner(self, key: str) -> RedisServer:
        """Return the node that serves a key."""
        slot = self.slot(key)
        for node in self.nodes:
            listing = str(node.client().execute_command("CLUSTER", "NODES"))
            own_line = next(line for line in listing.splitlines() if "myself" in line.split()[2])
            for part in own_line.split()[8:]:
                first, _, last = part.partition("-")
                if first.isdigit() and int(first) <= slot <= int(last or first):
                    return node
        raise AssertionError(f"No node serves slot {slot}")

    def slot(self, key: str) -> int:
        """Return a key's hash slot."""
        return int(self.nodes[0].client().execute_command("CLUSTER", "KEYSLOT", key))

    @staticmethod
    def id_of(node: RedisServer) -> str:
        return str(node.client().execute_command("CLUSTER", "MYID"))


def _hash_tag(namespace: str) -> str:
    return f"{{{quote(namespace, safe='')}}}"


def _meet(node: RedisServer, peer: RedisServer) -> None:
    bus_port = [peer.options["cluster-port"]] if "cluster-port" in peer.options else []
    node.client().execute_command("CLUSTER", "MEET", "127.0.0.1", peer.port, *bus_port)


@contextlib.contextmanager
def node_proxies(ports: Iterable[int]) -> Iterator[dict[int, Proxy]]:
    """Yield a proxy for each node of a cluster, by the node's port. Slot maps and redirects lead to these proxies."""
    with contextlib.ExitStack() as stack:
        proxies = {port: stack.enter_context(Proxy(("127.0.0.1", port))) for port in ports}
        assert all(len(str(port)) == len(str(proxy.port)) for port, proxy in proxies.items())

        def announce_proxies(reply: bytes) -> bytes:
            for port, proxy in proxies.items():
                reply = reply.replace(b":%d\r\n" % port, b":%d\r\n" % proxy.port)
            return reply

        for proxy in proxies.values():
            proxy.answers.rewrite = announce_proxies
        yield proxies


def _port_with_bus() -> int:
    """Return a free port whose cluster bus port, 10,000 higher, is also free."""

    def attempt() -> int:
        port = free_port()
        return port if reserve_port(port + 10_000) else 0

    return until(attempt, "two free ports")


_session: dict[str, str] = {}


def session_url() -> str:
    """Return the URL of a server that the whole session shares. Tests must not disrupt it."""
    if not _session:
        given = os.environ.get(URL_VARIABLE)
        if given:
            _session["url"] = given
        elif programs():
            _session["url"] = store_registry.at_session_end.enter_context(RedisServer()).url()
        else:
            _session["url"] = store_registry.at_session_end.enter_context(_docker_url())
    return _session["url"]


@contextlib.contextmanager
def _docker_url() -> Iterator[str]:
    """Start Redis in a container and yield its URL."""
    with container_port("redis:8", 6379, program="redis-server") as port:

        def is_ready() -> bool:
            with contextlib.suppress(redis.RedisError):
                return bool(redis.Redis(port=port, socket_timeout=2).ping())
            return False

        until(is_ready, "Redis in Docker", 60)
        yield f"redis://127.0.0.1:{port}/0"
