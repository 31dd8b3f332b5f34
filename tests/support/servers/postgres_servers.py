"""Find, start, kill and freeze PostgreSQL servers, replicas and pgbouncer.

Servers come from PATH, Debian's versioned folders or conda-forge. Tests that only read and write data can also use
`LEASELIB_TEST_POSTGRES_URL` or the official Docker image. A test is skipped if its server is unavailable.
"""

import atexit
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
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psutil
import psycopg

from tests.support.clocks.clock_shim import SteppedClock
from tests.support.programs import find_programs, require_program, skip_missing
from tests.support.servers.containers import container_port
from tests.support.servers.ports import free_port
from tests.support.stores import store_registry
from tests.support.waiting import until

URL_VARIABLE = "LEASELIB_TEST_POSTGRES_URL"
DEBIAN_ROOT = Path("/usr/lib/postgresql")
"""Where Debian puts each version's programs, which are not on PATH."""
DEFAULT_SETTINGS = {
    "fsync": "off",  # Killing a server does not lose writes that have reached the kernel.
    "max_connections": "60",
    "shared_buffers": "32MB",
    "logging_collector": "off",
    "deadlock_timeout": "200ms",
    "password_encryption": "scram-sha-256",  # The default from version 14 on.
}


@dataclass(frozen=True)
class Binaries:
    """The bin directory of a PostgreSQL installation."""

    folder: Path

    def __str__(self) -> str:
        return f"PostgreSQL {self.version()} in {self.folder}"

    def version(self) -> str:
        """Return the version, such as 15.18, or an empty string if the server cannot run."""
        result = subprocess.run([self.folder / "postgres", "--version"], capture_output=True, text=True, check=False)
        number = re.search(r"\d+(\.\d+)*", result.stdout)
        return "" if number is None else number[0]


@functools.cache
def all_binaries() -> list[Binaries]:
    """Return the usable PostgreSQL installations: Debian's (newest first), then those on PATH or from conda-forge."""
    debian = list(DEBIAN_ROOT.glob("[0-9]*/bin/postgres"))
    debian.sort(key=lambda path: [int(part) for part in re.findall(r"\d+", path.parts[-3])], reverse=True)
    folders = [path.resolve().parent for path in debian + find_programs("postgres")]
    return [Binaries(folder) for folder in folders if _is_usable(folder)]


def find_binaries() -> Binaries | None:
    """Return the default installation, if there is one."""
    return next(iter(all_binaries()), None)


def need_binaries() -> Binaries:
    """Return the default installation, or skip the test."""
    return find_binaries() or skip_missing("postgres")


def _server_user() -> dict[str, Any]:
    """Return subprocess arguments that select an unprivileged user. PostgreSQL refuses to run as root."""
    if os.name != "posix" or os.getuid() != 0:
        return {}
    names = {user.pw_name: user for user in pwd.getpwall()}
    user = names.get("postgres") or names["nobody"]
    return {"user": user.pw_uid, "group": user.pw_gid, "extra_groups": []}


@contextlib.contextmanager
def server_folder() -> Iterator[Path]:
    """Create a temporary folder that the server's user owns, with a path short enough for Unix sockets."""
    folder = Path(tempfile.mkdtemp(prefix="leaselib-pg-"))
    creator_pid = os.getpid()
    user = _server_user()
    if user:
        os.chown(folder, user["user"], user["group"])
    try:
        yield folder
    finally:
        if os.getpid() == creator_pid:  # A forked child also gets here if it discards its atexit callbacks.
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
                env={**os.environ, "LC_ALL": "C", **env},
                **_server_user(),
            )
        store_registry.keep_process(self.popen.pid)

    def signal_children(self, number: int) -> None:
        """Send a signal to the children of the process, which do not share its process group."""
        if self.popen.poll() is None:
            for child in psutil.Process(self.popen.pid).children():
                with contextlib.suppress(psutil.NoSuchProcess):
                    child.send_signal(number)

    def signal_tree(self, number: int) -> None:
        """Send a signal to the process and then to its children."""
        self.popen.send_signal(number)
        self.signal_children(number)

    def end(self, number: int) -> None:
        """Stop the process with a signal, even if it is frozen, and wait for it to exit."""
        self.popen.send_signal(number)
        self.signal_tree(signal.SIGCONT)
        try:
            self.popen.wait(15)
        except subprocess.TimeoutExpired:
            self.signal_children(signal.SIGKILL)
            self.popen.kill()
            self.popen.wait(15)


class PostgresServer:
    """A server on 127.0.0.1 whose superuser `postgres` needs no password.

    Args:
        folder: A folder from `server_folder`.
        binaries: The installation to run.
        options: Settings that override DEFAULT_SETTINGS.
        env: Additional environment variables.
        port: The port to listen on. By default, a free one is chosen.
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
        self.folder = folder
        self.data = folder / "data"
        self.port = free_port() if port is None else port
        self.options = {**DEFAULT_SETTINGS, **(options or {})}
        self._env = dict(env or {})
        self._bin = binaries.folder
        self._process: _Process | None = None

    def initdb(self) -> None:
        """Create an empty database cluster by copying a template, which is much faster than running initdb."""
        template = _template_cluster(Binaries(self._bin))
        subprocess.run(["cp", "-Rp", template, self.data], check=True, cwd=self.folder, **_server_user())

    def run(self, program: str, *args: str | Path) -> None:
        """Run one of PostgreSQL's programs as the server's user."""
        result = subprocess.run(
            [self._bin / program, *args],
            cwd=self.folder,
            capture_output=True,
            text=True,
            env={**os.environ, "LC_ALL": "C"},
            check=False,
            **_server_user(),
        )
        assert result.returncode == 0, f"{program} failed: {result.stdout[-500:]} {result.stderr[-1500:]}"

    def start(self) -> None:
        """Start the server and wait until it accepts connections."""
        settings = {
            "port": str(self.port),
            "listen_addresses": "127.0.0.1",
            "unix_socket_directories": str(self.folder),
            **self.options,
        }
        flags = [part for name, value in settings.items() for part in ("-c", f"{name}={value}")]
        self._process = _Process([self._bin / "postgres", "-D", self.data, *flags], self.folder, "postgres", self._env)
        until(self.is_ready, f"PostgreSQL at port {self.port}; its log ends: {self.log_tail()}")

    def is_ready(self) -> bool:
        assert self._process is not None
        assert self._process.popen.poll() is None, f"PostgreSQL exited during startup: {self.log_tail()}"
        with contextlib.suppress(psycopg.OperationalError), self.admin(connect_timeout=2):
            return True
        return False

    def log_tail(self) -> str:
        log = self.folder / "postgres.log"
        return log.read_text(errors="replace")[-1500:] if log.exists() else ""

    def stop(self) -> None:
        """Shut the server down cleanly."""
        self._end(signal.SIGINT)

    def kill(self) -> None:
        """Crash the server: clients get no warning, and the next start needs recovery.

        The parent process gets SIGQUIT, because after SIGKILL its shared memory would remain until the next reboot.
        """
        if self._process is not None:
            self._process.popen.send_signal(signal.SIGSTOP)  # Otherwise it would replace its children.
            self._process.signal_children(signal.SIGKILL)
        self._end(signal.SIGQUIT)

    def _end(self, number: int) -> None:
        if self._process is not None:
            self._process.end(number)
            self._process = None
        (self.data / "postmaster.pid").unlink(missing_ok=True)

    def freeze(self) -> None:
        """Suspend every server process. The kernel still accepts TCP connections."""
        assert self._process is not None
        self._process.signal_tree(signal.SIGSTOP)

    def thaw(self) -> None:
        """Resume a frozen server."""
        assert self._process is not None
        self._process.signal_tree(signal.SIGCONT)

    def admin(self, database: str = "postgres", **options: Any) -> psycopg.Connection[Any]:
        """Open a superuser connection in autocommit mode."""
        host = {"host": "127.0.0.1", "port": self.port, "user": "postgres", "dbname": database}
        return psycopg.connect(**{**host, "connect_timeout": 10, **options}, autocommit=True)

    def sql(self, *statements: str, database: str = "postgres") -> list[Any]:
        """Execute statements as the superuser and return the rows of the last one."""
        with self.admin(database) as connection:
            cursor = connection.cursor()
            for statement in statements:
                cursor.execute(statement.encode())
            return cursor.fetchall() if cursor.description else []

    def url(self, user: str = "postgres", database: str = "postgres", **parameters: str) -> str:
        query = "&".join(f"{name}={value}" for name, value in parameters.items())
        return f"postgresql://{user}@127.0.0.1:{self.port}/{database}{'?' if query else ''}{query}"

    def reconfigure(self, name: str, value: str) -> None:
        """Change a setting without a restart and wait until it is in effect."""
        self.sql(f"ALTER SYSTEM SET {name} = '{value}'", "SELECT pg_reload_conf()")
        until(lambda: self.sql(f"SHOW {name}") == [(value,)], "the server to reload its configuration")

    @contextlib.contextmanager
    def frozen(self) -> Iterator[None]:
        """Freeze the server for the duration of the block."""
        self.freeze()
        try:
            yield
        finally:
            self.thaw()

    @contextlib.contextmanager
    def standby(self, name: str) -> Iterator[PostgresServer]:
        """Run a streaming replica of this server."""
        with server_folder() as folder:
            replica = PostgresServer(folder, Binaries(self._bin), options=self.options)
            source = f"host=127.0.0.1 port={self.port} user=postgres application_name={name}"
            self.run("pg_basebackup", "-D", replica.data, "-R", "-X", "stream", "-c", "fast", "--no-sync", "-d", source)
            try:
                replica.start()
                until(lambda: self.sql("SELECT 1 FROM pg_stat_replication WHERE state = 'streaming'"), "replication")
                yield replica
            finally:
                replica.kill()

    def promote(self) -> None:
        """Promote a standby and wait until it is a primary."""
        self.sql("SELECT pg_promote(true, 30)")


@functools.cache
def _template_cluster(binaries: Binaries) -> Path:
    """Run initdb once per installation and return the data directory."""
    cleanup = contextlib.ExitStack()
    template = PostgresServer(cleanup.enter_context(server_folder()), binaries)
    atexit.register(cleanup.close)
    template.run("initdb", "-D", template.data, "-U", "postgres", "-A", "trust", "-E", "UTF8", "--no-locale", "-N")
    return template.data


def _is_usable(folder: Path) -> bool:
    """Return whether the folder has initdb and the server's user may run it, which fails in root's home folder."""
    try:
        subprocess.run([folder / "initdb", "--version"], capture_output=True, check=True, cwd="/", **_server_user())
    except OSError, subprocess.CalledProcessError:
        return False
    return True


@functools.cache
def majors() -> dict[str, Binaries | None]:
    """Return one installation for each available major version.

    Without any, the only value is None, with which `postgres_server` skips the test and says how to install one.
    """
    found: dict[str, Binaries | None] = {}
    for binaries in all_binaries():
        found.setdefault(binaries.version().partition(".")[0], binaries)
    return found or {"missing": None}


@contextlib.contextmanager
def postgres_server(
    *,
    options: Mapping[str, str] | None = None,
    env: Mapping[str, str] | None = None,
    binaries: Binaries | None = None,
) -> Iterator[PostgresServer]:
    """Run a private server, which the caller may stop, kill or freeze."""
    binaries = need_binaries() if binaries is None else binaries
    with server_folder() as folder:
        server = PostgresServer(folder, binaries, options=options, env=env)
        server.initdb()
        try:
            server.start()
            yield server
        finally:
            server.kill()


_schemas = itertools.count(1)
_free_schemas: dict[tuple[str, ...], list[str]] = {}
"""Reusable schemas, by the SQL that created them, which a deliberate bug can change."""


@functools.cache
def session_url() -> str:
    """Return the URL of a server that the whole session shares. Tests must not stop or reconfigure it."""
    if url := os.environ.get(URL_VARIABLE):
        return url
    if find_binaries() is not None:
        return store_registry.at_session_end.enter_context(postgres_server()).url()
    return store_registry.at_session_end.enter_context(_docker_url())


@contextlib.contextmanager
def place(folder: Path) -> Iterator[str]:
    """Yield the URL of a temporary schema on the shared server. Only other stores use `folder`."""
    base = session_url()
    schema = f"place_{os.getpid()}_{next(_schemas)}"
    yield f"{base}{'&' if '?' in base else '?'}schema={schema}"
    with psycopg.connect(base, autocommit=True) as connection:
        connection.execute(f"DROP SCHEMA IF EXISTS {schema} CASCADE".encode())


@contextlib.contextmanager
def _docker_url() -> Iterator[str]:
    """Run a server in a container and yield its URL."""
    environment = {"POSTGRES_HOST_AUTH_METHOD": "trust"}
    with container_port("postgres:17-alpine", 5432, program="postgres", environment=environment) as port:
        url = f"postgresql://postgres@127.0.0.1:{port}/postgres"

        def is_ready() -> bool:
            with contextlib.suppress(psycopg.OperationalError), psycopg.connect(url, connect_timeout=2):
                return True
            return False

        until(is_ready, "PostgreSQL in Docker", 60)
        yield url


@functools.cache
def shimmed_server() -> tuple[PostgresServer, SteppedClock]:
    """Return a server for the whole session, and the clock with which tests change its time."""
    clock = SteppedClock(store_registry.at_session_end.enter_context(server_folder()))
    server = postgres_server(env=clock.environment, options={"autovacuum": "off"})
    return store_registry.at_session_end.enter_context(server), clock


@functools.cache
def _shimmed_admin() -> psycopg.Connection[Any]:
    return store_registry.at_session_end.enter_context(shimmed_server()[0].admin())


def _empty_tables(schema: str) -> None:
    """Delete all data from a schema without firing triggers. TRUNCATE is slower, because it replaces each file."""
    query = """
        SELECT string_agg('DELETE FROM ' || oid::regclass::text, '; ') FROM pg_class
        WHERE relnamespace = to_regnamespace(%s) AND relkind = 'r' AND relname <> 'schema_version'
    """
    ((deletions,),) = _shimmed_admin().execute(query, [schema], prepare=False)
    if deletions:
        _shimmed_admin().execute(f"SET LOCAL session_replication_role = replica; {deletions}".encode(), prepare=False)


@contextlib.contextmanager
def store_under_test() -> Iterator[store_registry.StoreUnderTest]:
    """Provide an empty store on the server with the adjustable clock.

    Emptying a schema is much faster than creating one, so later tests reuse it. They must not change its definition.
    """
    from leaselib.stores.postgres import PostgresStore, _schema

    server, clock = shimmed_server()
    reusable = _free_schemas.setdefault(tuple(_schema.load_migrations().values()), [])
    schema = reusable.pop() if reusable else f"contract_{next(_schemas)}"
    # Empty it now rather than after its last use, when another fixture's scheduler may still have been writing to it.
    _empty_tables(schema)
    with contextlib.ExitStack() as stack:

        def connect(namespace: str) -> PostgresStore:
            store = PostgresStore(server.url(), namespace, schema=schema)
            stack.callback(store.close)
            return store

        yield store_registry.StoreUnderTest(connect("default"), clock, connect)
    reusable.append(schema)


class PgBouncer:
    """PgBouncer in transaction mode, with at most `pool` server connections and further lines of `settings`."""

    def __init__(self, folder: Path, server: PostgresServer, pool: int = 1, settings: str = "") -> None:
        self.folder = folder
        self.port = free_port()
        program = require_program("pgbouncer")
        config = folder / "pgbouncer.ini"
        config.write_text(
            f"[databases]\n* = user=postgres host=127.0.0.1 port={server.port}\n"
            f"[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {self.port}\nunix_socket_dir =\n"
            f"auth_type = any\npool_mode = transaction\ndefault_pool_size = {pool}\nmax_client_conn = 200\n"
            f"admin_users = admin\nserver_login_retry = 1\n{settings}"
        )
        config.chmod(0o644)
        self._argv = [program, config]
        self._process: _Process | None = None

    def start(self) -> None:
        """Start PgBouncer and wait until it accepts connections."""
        self._process = _Process(self._argv, self.folder, "pgbouncer", {})

        def is_ready() -> bool:
            assert self._process is not None
            assert self._process.popen.poll() is None, self._process.log.read_text(errors="replace")[-1500:]
            with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", self.port), 1):
                return True
            return False

        until(is_ready, "pgbouncer")

    def stop(self) -> None:
        """Kill PgBouncer."""
        if self._process is not None:
            self._process.end(signal.SIGKILL)
            self._process = None

    def console(self, command: str) -> list[Any]:
        """Execute an admin console command, such as PAUSE."""
        parameters = {"host": "127.0.0.1", "port": self.port, "user": "admin", "dbname": "pgbouncer"}
        with psycopg.connect(**parameters, autocommit=True, cursor_factory=psycopg.ClientCursor) as connection:
            cursor = connection.execute(command.encode())
            return cursor.fetchall() if cursor.description else []

    def url(self, user: str = "postgres", **parameters: str) -> str:
        query = "&".join(f"{name}={value}" for name, value in parameters.items())
        return f"postgresql://{user}@127.0.0.1:{self.port}/postgres{'?' if query else ''}{query}"


@contextlib.contextmanager
def pgbouncer(server: PostgresServer, pool: int = 1, settings: str = "") -> Iterator[PgBouncer]:
    """Run PgBouncer in front of a server."""
    with server_folder() as folder:
        bouncer = PgBouncer(folder, server, pool, settings)
        bouncer.start()
        try:
            yield bouncer
        finally:
            bouncer.stop()
