"""Find, start, kill and freeze PostgreSQL servers, replicas and pgbouncer.

Servers come from PATH, Debian's versioned folders or conda-forge. Tests that only read and write data can also use
`LEASELIB_TEST_POSTGRES_URL` or the official Docker image. A test is skipped if its server is unavailable.
"""

from __future__ import annotations

import contextlib
import functools
import itertools
import os
import pwd
import re
import shutil
import signal
import socket
import subprocess
import tempfile
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psycopg

from leaselib import Event
from tests.support import store_registry
from tests.support.clock_shim import SteppedClock
from tests.support.containers import container_port
from tests.support.ports import free_port
from tests.support.programs import find_programs, require_program, skip_missing
from tests.support.waiting import until

URL_VARIABLE = "LEASELIB_TEST_POSTGRES_URL"
DEBIAN = Path("/usr/lib/postgresql")
"""Where Debian puts each version's programs, which are not on PATH."""
START_TIMEOUT_S = 30.0
QUICK = {
    "fsync": "off",  # no test cuts the power; a killed server finds what the kernel has
    "max_connections": "60",
    "shared_buffers": "32MB",
    "logging_collector": "off",
    "deadlock_timeout": "200ms",
}


# ---- finding ---------------------------------------------------------------------------------------------------------


@dataclass(frozen=True)
class Binaries:
    """A folder with PostgreSQL's programs."""

    folder: Path

    def __str__(self) -> str:
        return f"PostgreSQL {self.version()} in {self.folder}"

    def version(self) -> str:
        """Their version, such as 15.18; empty if they don't run here."""
        said = subprocess.run([self.folder / "postgres", "--version"], capture_output=True, text=True, check=False)
        number = re.search(r"\d+(\.\d+)*", said.stdout)
        return "" if number is None else number[0]


@functools.cache
def all_binaries() -> list[Binaries]:
    """Return the usable PostgreSQL installations: Debian's (newest first), then those on PATH or from conda-forge."""
    debian = list(DEBIAN.glob("[0-9]*/bin/postgres"))
    debian.sort(key=lambda path: [int(part) for part in re.findall(r"\d+", path.parts[-3])], reverse=True)
    folders = [path.resolve().parent for path in debian + find_programs("postgres")]
    return [Binaries(folder) for folder in folders if _is_usable(folder)]


def find_binaries() -> Binaries | None:
    """The first of them; None if there are none."""
    return next(iter(all_binaries()), None)


def need_binaries() -> Binaries:
    """Return the default installation, or skip the test."""
    return find_binaries() or skip_missing("postgres")


# ---- processes of another user ---------------------------------------------------------------------------------------


def _unprivileged() -> dict[str, Any]:
    """For subprocess: the user that servers run as. PostgreSQL refuses to be root."""
    if os.name != "posix" or os.getuid() != 0:
        return {}
    names = {user.pw_name: user for user in pwd.getpwall()}
    user = names.get("postgres") or names["nobody"]
    return {"user": user.pw_uid, "group": user.pw_gid, "extra_groups": []}


@contextlib.contextmanager
def server_folder() -> Iterator[Path]:
    """A folder that belongs to the user that servers run as; short, since sockets live in it."""
    folder = Path(tempfile.mkdtemp(prefix="leaselib-pg-"))
    user = _unprivileged()
    if user:
        os.chown(folder, user["user"], user["group"])
    try:
        yield folder
    finally:
        shutil.rmtree(folder, ignore_errors=True)


class _Process:
    """A server process, started as an unprivileged user with its output in a file."""

    def __init__(self, argv: Sequence[str | Path], folder: Path, name: str, env: Mapping[str, str]) -> None:
        self.log = folder / f"{name}.log"
        with self.log.open("ab") as log:
            self.popen = subprocess.Popen(
                [str(part) for part in argv],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                cwd=folder,
                env={**os.environ, "LC_ALL": "C.UTF-8", **env},
                **_unprivileged(),
            )
        store_registry.keep_process(self.popen.pid)

    def tree(self) -> list[int]:
        """The process and its children: PostgreSQL's backends are sessions of their own."""
        pids = [self.popen.pid]
        for listing in Path(f"/proc/{self.popen.pid}/task").glob("*/children"):
            with contextlib.suppress(OSError):
                pids += [int(pid) for pid in listing.read_text().split()]
        return pids

    def signal_tree(self, number: int) -> None:
        """Sends a signal to all of them, the first one first, so that it starts no new ones."""
        for pid in self.tree():
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)

    def end(self, number: int) -> None:
        """Ends the process and waits for it."""
        if self.popen.poll() is None:
            self.signal_tree(signal.SIGCONT)
            if number == signal.SIGKILL:
                self.signal_tree(number)
            else:
                self.popen.send_signal(number)
        try:
            self.popen.wait(15)
        except subprocess.TimeoutExpired:
            self.signal_tree(signal.SIGKILL)
            self.popen.wait(15)


# ---- PostgreSQL ------------------------------------------------------------------------------------------------------


class PostgresServer:
    """A PostgreSQL server in a folder, on a port of its own of 127.0.0.1, superuser `postgres` without password.

    Args:
        folder: from `server_folder`.
        binaries: from `need_binaries`.
        options: settings beside QUICK.
        env: environment variables, such as those of the clock shim.
        port: given again to come back at the same address.
    """

    def __init__(
        self,
        folder: Path,
        binaries: Binaries,
        *,
        options: Mapping[str, str] | None = None,
        env: Mapping[str, str] | None = None,
        port: int | None = None,
    ) -> None:
        self.folder, self.data = folder, folder / "data"
        self.port = free_port() if port is None else port
        self.options = {**QUICK, **(options or {})}
        self._env = dict(env or {})
        self._bin = binaries.folder
        self._process: _Process | None = None

    def initdb(self) -> None:
        """Makes an empty database cluster."""
        argv = ["-D", self.data, "-U", "postgres", "-A", "trust", "-E", "UTF8", "--no-locale", "-N"]
        self.run("initdb", *argv)

    def run(self, program: str, *args: str | Path) -> None:
        """Runs one of PostgreSQL's programs as the server's user."""
        done = subprocess.run(
            [self._bin / program, *args],
            cwd=self.folder,
            capture_output=True,
            text=True,
            env={**os.environ, "LC_ALL": "C.UTF-8"},
            check=False,
            **_unprivileged(),
        )
        assert done.returncode == 0, f"{program} failed: {done.stdout[-500:]} {done.stderr[-1500:]}"

    def start(self) -> None:
        """Starts it and waits until it takes connections."""
        settings = {
            "port": str(self.port),
            "listen_addresses": "127.0.0.1",
            "unix_socket_directories": str(self.folder),
            **self.options,
        }
        flags = [part for name, value in settings.items() for part in ("-c", f"{name}={value}")]
        self._process = _Process([self._bin / "postgres", "-D", self.data, *flags], self.folder, "postgres", self._env)
        until(self._answers, f"PostgreSQL at port {self.port}; its log ends: {self.log_tail()}")

    def _answers(self) -> bool:
        assert self._process is not None
        assert self._process.popen.poll() is None, f"PostgreSQL ended at once: {self.log_tail()}"
        with contextlib.suppress(psycopg.OperationalError), self.admin(connect_timeout=2):
            return True
        return False

    def log_tail(self) -> str:
        """The end of its log."""
        log = self.folder / "postgres.log"
        return log.read_text(errors="replace")[-1500:] if log.exists() else ""

    def stop(self) -> None:
        """A fast shutdown: sessions are ended, what was committed is kept."""
        self._end(signal.SIGINT)

    def kill(self) -> None:
        """kill -9 of every process."""
        self._end(signal.SIGKILL)

    def _end(self, number: int) -> None:
        if self._process is not None:
            self._process.end(number)
            self._process = None
        (self.data / "postmaster.pid").unlink(missing_ok=True)

    def freeze(self) -> None:
        """SIGSTOP to every process: the kernel goes on answering TCP, nobody else does."""
        assert self._process is not None
        self._process.signal_tree(signal.SIGSTOP)

    def thaw(self) -> None:
        """SIGCONT to every process."""
        assert self._process is not None
        self._process.signal_tree(signal.SIGCONT)

    def admin(self, database: str = "postgres", **options: Any) -> psycopg.Connection[Any]:
        """A superuser's connection, in autocommit, to close."""
        host = {"host": "127.0.0.1", "port": self.port, "user": "postgres", "dbname": database}
        return psycopg.connect(**{**host, "connect_timeout": 10, **options}, autocommit=True)

    def sql(self, *statements: str, database: str = "postgres") -> list[Any]:
        """Runs statements as superuser, each on its own; the rows of the last."""
        with self.admin(database) as connection:
            cursor = connection.cursor()
            for statement in statements:
                cursor.execute(statement.encode())
            return cursor.fetchall() if cursor.description else []

    def url(self, user: str = "postgres", database: str = "postgres", **parameters: str) -> str:
        """Its URL."""
        query = "&".join(f"{name}={value}" for name, value in parameters.items())
        return f"postgresql://{user}@127.0.0.1:{self.port}/{database}{'?' if query else ''}{query}"

    def base_backup(self, folder: Path, name: str, *, options: Mapping[str, str] | None = None) -> PostgresServer:
        """A streaming replica of this server, made by pg_basebackup; not started yet."""
        replica = PostgresServer(folder, Binaries(self._bin), options={**self.options, **(options or {})})
        source = f"host=127.0.0.1 port={self.port} user=postgres application_name={name}"
        self.run("pg_basebackup", "-D", replica.data, "-R", "-X", "stream", "-c", "fast", "-d", source)
        return replica

    def promote(self) -> None:
        """Makes a replica a primary, and waits until it is one."""
        self.sql("SELECT pg_promote(true, 30)")


def _is_usable(folder: Path) -> bool:
    """Return whether the folder has initdb and the server's user may run it, which fails in root's home folder."""
    try:
        subprocess.run([folder / "initdb", "--version"], capture_output=True, check=True, cwd="/", **_unprivileged())
    except (OSError, subprocess.CalledProcessError):
        return False
    return True


def majors() -> dict[str, Binaries]:
    """The programs of each major version on this machine; those that the ladder finds first."""
    found: dict[str, Binaries] = {}
    for binaries in all_binaries():
        found.setdefault(binaries.version().partition(".")[0], binaries)
    return found


@contextlib.contextmanager
def postgres_server(
    *,
    options: Mapping[str, str] | None = None,
    env: Mapping[str, str] | None = None,
    binaries: Binaries | None = None,
) -> Iterator[PostgresServer]:
    """A server that may be harmed, and is gone afterwards; of the ladder's first programs, unless others are given."""
    binaries = need_binaries() if binaries is None else binaries
    with server_folder() as folder:
        server = PostgresServer(folder, binaries, options=options, env=env)
        server.initdb()
        server.start()
        try:
            yield server
        finally:
            server.kill()


# ---- the session's server --------------------------------------------------------------------------------------------

_session_url: list[str] = []
_schemas = itertools.count(1)


def session_url() -> str:
    """The URL of a server for the whole session, which no test harms: rung 1, 2, 3 or 4 of the ladder.

    Raises:
        AssertionError: there is none; says what to install.
    """
    if not _session_url:
        given = os.environ.get(URL_VARIABLE)
        if given:
            _session_url.append(given)
        elif find_binaries() is not None:
            _session_url.append(store_registry.at_session_end.enter_context(postgres_server()).url())
        else:
            _session_url.append(store_registry.at_session_end.enter_context(_docker_url()))
    return _session_url[0]


@contextlib.contextmanager
def place(folder: Path) -> Iterator[str]:
    """The URL of a schema that nobody else uses, on the session's server; gone afterwards. The folder isn't needed."""
    base, schema = session_url(), f"place_{os.getpid()}_{next(_schemas)}"
    yield f"{base}{'&' if '?' in base else '?'}schema={schema}"
    with psycopg.connect(base, autocommit=True) as connection:
        connection.execute(f"DROP SCHEMA IF EXISTS {schema} CASCADE".encode())


@contextlib.contextmanager
def _docker_url() -> Iterator[str]:
    """A server in a container."""
    environment = {"POSTGRES_HOST_AUTH_METHOD": "trust"}
    with container_port("postgres:17-alpine", 5432, program="postgres", environment=environment) as port:
        url = f"postgresql://postgres@127.0.0.1:{port}/postgres"

        def answers() -> bool:
            with contextlib.suppress(psycopg.OperationalError), psycopg.connect(url, connect_timeout=2):
                return True
            return False

        until(answers, "PostgreSQL in Docker", 60)
        yield url


_shimmed: list[tuple[PostgresServer, SteppedClock]] = []


def shimmed_server() -> tuple[PostgresServer, SteppedClock]:
    """A server for the whole session whose time of day tests may move."""
    if not _shimmed:
        folder = store_registry.at_session_end.enter_context(server_folder())
        clock = SteppedClock(folder)
        server = PostgresServer(folder, need_binaries(), env=clock.environment, options={"autovacuum": "off"})
        server.initdb()
        server.start()
        store_registry.at_session_end.callback(server.kill)
        _shimmed.append((server, clock))
    return _shimmed[0]


@contextlib.contextmanager
def store_under_test() -> Iterator[store_registry.StoreUnderTest]:
    """A PostgresStore in a schema of its own, on the server whose clock can be moved."""
    from leaselib.stores.postgres import PostgresStore

    server, clock = shimmed_server()
    schema = f"contract_{next(_schemas)}"
    with contextlib.ExitStack() as opened:

        def connect(namespace: str) -> PostgresStore:
            store = PostgresStore(server.url(), namespace, schema=schema)
            opened.callback(store.close)
            return store

        yield store_registry.StoreUnderTest(connect("default"), clock, connect)
    server.sql(f"DROP SCHEMA IF EXISTS {schema} CASCADE")


# ---- pgbouncer -------------------------------------------------------------------------------------------------------


class PgBouncer:
    """pgbouncer in transaction mode in front of a server; `pool` server connections."""

    def __init__(self, folder: Path, server: PostgresServer, pool: int = 1) -> None:
        self.folder, self.port = folder, free_port()
        program = require_program("pgbouncer")
        config = folder / "pgbouncer.ini"
        config.write_text(
            f"[databases]\n* = user=postgres host=127.0.0.1 port={server.port}\n"
            f"[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {self.port}\nunix_socket_dir =\n"
            f"auth_type = any\npool_mode = transaction\ndefault_pool_size = {pool}\nmax_client_conn = 200\n"
            f"admin_users = admin\nserver_login_retry = 1\n"
        )
        config.chmod(0o644)
        self._argv = [program, config]
        self._process: _Process | None = None

    def start(self) -> None:
        """Starts it and waits until it takes connections."""
        self._process = _Process(self._argv, self.folder, "pgbouncer", {})

        def answers() -> bool:
            assert self._process is not None
            assert self._process.popen.poll() is None, self._process.log.read_text(errors="replace")[-1500:]
            with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", self.port), 1):
                return True
            return False

        until(answers, "pgbouncer")

    def stop(self) -> None:
        """Ends it at once."""
        if self._process is not None:
            self._process.end(signal.SIGKILL)
            self._process = None

    def console(self, command: str) -> list[Any]:
        """A command of its console, such as PAUSE or SHOW POOLS."""
        own = {"host": "127.0.0.1", "port": self.port, "user": "admin", "dbname": "pgbouncer"}
        with psycopg.connect(**own, autocommit=True, cursor_factory=psycopg.ClientCursor) as connection:
            cursor = connection.execute(command.encode())
            return cursor.fetchall() if cursor.description else []

    def url(self, user: str = "postgres", **parameters: str) -> str:
        """The URL through it."""
        query = "&".join(f"{name}={value}" for name, value in parameters.items())
        return f"postgresql://{user}@127.0.0.1:{self.port}/postgres{'?' if query else ''}{query}"


@contextlib.contextmanager
def pgbouncer(server: PostgresServer, pool: int = 1) -> Iterator[PgBouncer]:
    """A pgbouncer, gone afterwards."""
    with server_folder() as folder:
        bouncer = PgBouncer(folder, server, pool)
        bouncer.start()
        try:
            yield bouncer
        finally:
            bouncer.stop()


# ---- schedulers on them ----------------------------------------------------------------------------------------------


class Heard:
    """The events of a scheduler, and waiting for what they show."""

    def __init__(self) -> None:
        self._news = threading.Condition()
        self.events: list[Event] = []

    def add(self, event: Event) -> None:
        """A listener."""
        with self._news:
            self.events.append(event)
            self._news.notify_all()

    def wait(self, condition: Callable[[], bool]) -> None:
        """Until the events fulfil it."""
        with self._news:
            assert self._news.wait_for(condition, 30), f"not within 30 s; heard: {self.events[-10:]}"

    def count(self, name: str) -> int:
        """How many events of that name there were."""
        return sum(event.name == name for event in self.events)

    def starts(self, job: str) -> list[Event]:
        """What was started of a job."""
        return [event for event in self.events if event.name == "start" and event.job == job]
