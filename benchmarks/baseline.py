"""Minimal lease implementations, the baselines for the benchmarks.

Each class is one connection. `execute` finishes some runs and claims others in one round trip and one commit, and
returns the claims that won. There is one row per job, no history, and only one rule: the newest slot wins.
"""

from __future__ import annotations

import sqlite3
import threading
import time
from collections.abc import Sequence
from typing import Any, NamedTuple

LEASE_S = 30


class Run(NamedTuple):
    """A job's slot and the token that claims it."""

    job: str
    slot: int
    token: str


class Memory:
    """A dictionary and a lock."""

    held: dict[str, Run] = {}  # noqa: RUF012  Shared by all connections.
    lock = threading.Lock()

    def __init__(self, url: str) -> None:
        """There is nothing to connect to."""

    def execute(self, finishes: Sequence[Run], claims: Sequence[Run]) -> list[Run]:
        with self.lock:
            for run in finishes:
                if self.held.get(run.job) == run:
                    self.held[run.job] = run._replace(token="")
            won = [run for run in claims if run.job not in self.held or self.held[run.job].slot < run.slot]
            self.held.update((run.job, run) for run in won)
            return won


class SQLite:
    """One transaction per batch, in WAL mode with synchronous=FULL and SQLite's own busy handler."""

    def __init__(self, url: str) -> None:
        path = url.removeprefix("sqlite:///")
        self.connection = sqlite3.connect(path, timeout=60, isolation_level=None, check_same_thread=False)
        self.connection.execute("PRAGMA journal_mode = WAL")
        self.connection.execute("PRAGMA synchronous = FULL")
        self.connection.execute("CREATE TABLE IF NOT EXISTS bare (job TEXT PRIMARY KEY, slot, token, lease_end)")

    def execute(self, finishes: Sequence[Run], claims: Sequence[Run]) -> list[Run]:
        execute = self.connection.execute
        now = time.time()
        execute("BEGIN IMMEDIATE")
        for run in finishes:
            execute("UPDATE bare SET lease_end = ? WHERE job = ? AND slot = ? AND token = ?", (now, *run))
        upsert = (
            "INSERT INTO bare VALUES (?, ?, ?, ?) ON CONFLICT (job) DO UPDATE SET slot = excluded.slot, "
            "token = excluded.token, lease_end = excluded.lease_end WHERE slot < excluded.slot"
        )
        won = [run for run in claims if execute(upsert, (*run, now + LEASE_S)).rowcount]
        execute("COMMIT")
        return won


class Redis:
    """A Lua script on a hash for each job, through redis-py."""

    SCRIPT = """
    local now, finishes, won = redis.call('TIME')[1], tonumber(ARGV[1]), {}
    for i = 2, #ARGV, 3 do
      local key, slot, token = 'leaselib:bare:' .. ARGV[i], ARGV[i + 1], ARGV[i + 2]
      local held = redis.call('HMGET', key, 'slot', 'token')
      if i < 2 + 3 * finishes then
        if held[2] == token then redis.call('HSET', key, 'lease_end', now) end
      elseif not held[1] or tonumber(held[1]) < tonumber(slot) then
        redis.call('HSET', key, 'slot', slot, 'token', token, 'lease_end', now + 30)
        won[#won + 1] = (i - 2) / 3 - finishes
      end
    end
    return won
    """

    def __init__(self, url: str) -> None:
        import redis

        self.client = redis.Redis.from_url(url)
        self.sha = self.client.script_load(self.SCRIPT)

    def execute(self, finishes: Sequence[Run], claims: Sequence[Run]) -> list[Run]:
        arguments = [value for run in (*finishes, *claims) for value in run]
        won: Any = self.client.evalsha(self.sha, 0, len(finishes), *arguments)
        return [claims[number] for number in won]


class Postgres:
    """An UPDATE and an upsert, sent together by psycopg in autocommit."""

    FINISH = (
        "UPDATE leaselib_bare AS b SET lease_end = clock_timestamp() FROM unnest(%s::text[], %s::bigint[], %s::text[]) "
        "AS e (job, slot, token) WHERE (b.job, b.slot, b.token) = (e.job, e.slot, e.token); "
    )
    CLAIM = (
        "INSERT INTO leaselib_bare SELECT *, clock_timestamp() + interval '30 s' "
        "FROM unnest(%s::text[], %s::bigint[], %s::text[]) ON CONFLICT (job) DO UPDATE SET slot = excluded.slot, "
        "token = excluded.token, lease_end = excluded.lease_end "
        "WHERE leaselib_bare.slot < excluded.slot RETURNING job"
    )

    def __init__(self, url: str) -> None:
        import psycopg

        self.connection = psycopg.connect(url, autocommit=True, cursor_factory=psycopg.ClientCursor)
        self.connection.execute(
            "CREATE TABLE IF NOT EXISTS leaselib_bare "
            "(job text PRIMARY KEY, slot bigint, token text, lease_end timestamptz)"
        )

    def execute(self, finishes: Sequence[Run], claims: Sequence[Run]) -> list[Run]:
        columns = [list(column) for runs in (finishes, claims) for column in zip(*runs, strict=True)]
        sql = (self.FINISH if finishes else "") + (self.CLAIM if claims else "")
        cursor = self.connection.execute(sql.encode(), columns)
        while cursor.nextset():
            pass
        won = {job for (job,) in cursor.fetchall()} if claims else ()
        return [run for run in claims if run.job in won]


BASELINES = {"memory": Memory, "sqlite": SQLite, "redis": Redis, "postgres": Postgres}
