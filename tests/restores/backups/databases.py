"""Stores that a test can damage, and then back up and restore with the manual's commands."""

import shlex
import shutil
from pathlib import Path

from tests.docs import pages
from tests.restores.backups.manual import (
    PAGE,
    backup_commands,
    copy_commands,
    linked_headings,
    restore_commands,
    run_shell,
    table_row,
)
from tests.support.programs import require_program
from tests.support.servers import redis_servers
from tests.support.servers.postgres_servers import need_binaries, postgres_server
from tests.support.waiting import until


def check(result):
    assert result.returncode == 0, result.stderr


class Backup:
    """A way to make a backup. `try_backup` returns the shell's result, and `file` is where the backup ends up."""

    def back_up(self):
        check(self.try_backup())


class SQLiteDatabase(Backup):
    file = Path("backup.db")

    def __init__(self, _stack):
        self.url = f"sqlite:///{Path.cwd()}/jobs.db"

    def run(self, commands):
        return run_shell(*commands, programs=Path(require_program("sqlite3")).parent)

    def try_backup(self):
        return self.run(backup_commands("SQLite"))

    def restore(self):
        check(self.run(restore_commands("SQLite")))

    def load_copy(self):
        check(self.run(copy_commands("SQLite")))
        return "sqlite:///copy.db"

    def empty(self):
        for file in Path.cwd().glob("jobs.db*"):
            file.unlink()

    def make_unavailable(self):
        self.empty()

    def damage(self):
        self.empty()
        Path("jobs.db").write_text("damaged" * 1000)

    def set_aside(self):
        self.empty()


class PostgresDatabase(Backup):
    file = Path("backup.dump")

    def __init__(self, stack):
        self.server = stack.enter_context(postgres_server())
        self.server.sql("CREATE DATABASE shop")
        self.url = self.server.url(database="shop")

    def run(self, commands):
        login = {"PGHOST": "127.0.0.1", "PGPORT": str(self.server.port), "PGUSER": "postgres"}
        return run_shell(*commands, programs=need_binaries().folder, **login)

    def try_backup(self):
        return self.run(backup_commands("PostgreSQL"))

    def restore(self):
        umask, rename, *others = restore_commands("PostgreSQL")
        has_schema = self.server.sql("SELECT 1 FROM pg_namespace WHERE nspname = 'leaselib'", database="shop")
        check(self.run([umask, rename, *others] if has_schema else [umask, *others]))

    def load_copy(self):
        check(self.run(copy_commands("PostgreSQL")))
        return self.server.url(database="shop_copy")

    def empty(self):
        # Dropping the schema could deadlock with a running instance.
        self.server.sql("ALTER SCHEMA leaselib RENAME TO lost", database="shop")

    def make_unavailable(self):
        self.server.stop()

    def damage(self):
        self.server.sql("DROP TABLE leaselib.runs CASCADE", database="shop")

    def set_aside(self):
        check(self.run(restore_commands("PostgreSQL")[:2]))


class RedisDatabase(Backup):
    file = Path("backup.rdb")

    def __init__(self, stack):
        self.stack = stack
        self.server = self._new_server()
        self.url = self.server.url()

    def _new_server(self):
        return self.stack.enter_context(redis_servers.RedisServer({"appendonly": "no", "repl-diskless-sync": "no"}))

    def _load_backup(self, server):
        server.kill()
        shutil.copy(self.file, server.folder / "dump.rdb")
        server.start()

    def try_backup(self):
        program = self.server.program.path
        client = shlex.join(
            [str(program.with_name(program.name.replace("server", "cli"))), "-p", str(self.server.port)]
        )
        commands = backup_commands("Redis or Valkey, on one server")
        return run_shell(*(command.replace("redis-cli", client) for command in commands))

    def restore(self):
        self._load_backup(self.server)

    def load_copy(self):
        server = self._new_server()  # The manual's port may be in use.
        self._load_backup(server)
        return server.url()

    def empty(self):
        with self.server.client() as client:
            client.flushdb()

    def make_unavailable(self):
        self.server.kill()

    def damage(self):
        self.server.kill()
        (self.server.folder / "dump.rdb").write_text("damaged")

    def set_aside(self):
        (self.server.folder / "dump.rdb").unlink()
        self.server.start()


class SentinelDatabase(RedisDatabase):
    """A primary with a replica, and a sentinel that would promote the replica during a restore."""

    def __init__(self, stack):
        super().__init__(stack)
        self.replica = stack.enter_context(redis_servers.replica_of(self.server))
        self.sentinel = stack.enter_context(redis_servers.sentinel(self.server))
        redis_servers.knows_replica(self.sentinel)
        self.url = f"redis+sentinel://127.0.0.1:{self.sentinel.port}/jobs/0"

    def restore(self):
        _, instructions = table_row("Commands for each store", "Redis Sentinel")
        assert "Stop all sentinels first" in instructions
        _, awaited_line = pages.code_spans(instructions)
        field, value = awaited_line.split(":")
        redis_servers.wait_for_sync(self.server, self.replica)
        self.sentinel.kill()
        super().restore()
        until(lambda: self.replica.client().info("replication")[field] == value, "the replica to reconnect")
        self.sentinel.start()


class ClusterDatabase:
    """A Redis Cluster, whose only backup is an `ExportFile`."""

    def __init__(self, stack):
        assert linked_headings(table_row("Commands for each store", "Redis Cluster")[0]) == ["Making a backup"]
        self.cluster = stack.enter_context(redis_servers.RedisCluster())
        self.url = self.cluster.url()

    def empty(self):
        self.cluster.reset()

    def damage(self):
        self.cluster.node_of().kill()

    def set_aside(self):
        for node in self.cluster.nodes:
            node.kill()
            (node.folder / "dump.rdb").unlink(missing_ok=True)
        for node in self.cluster.nodes:
            node.start()
        until(self.cluster.is_healthy, "the cluster to recover")


class ExportFile(Backup):
    """A backup that is made with leaselib's commands, instead of the database's own."""

    def __init__(self, url):
        self.url = url

    @property
    def file(self):
        return max(Path().glob("backup-*.jsonl"))

    def try_backup(self):
        command = pages.example(PAGE, "$(date", "shell")
        return run_shell(command.replace("URL", shlex.quote(self.url)))
