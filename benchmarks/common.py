"""Helpers shared by the benchmarks."""

from __future__ import annotations

import contextlib
import os
import platform
import sqlite3
import sys
import tempfile
from collections.abc import Iterator, Mapping
from importlib.metadata import PackageNotFoundError, version
from pathlib import Path

from leaselib._model.records import ClaimRequest


@contextlib.contextmanager
def store_url(kind: str, url: str | None = None) -> Iterator[str]:
    """Yield `url` if given, or the URL of a temporary store. SQLite and PostgreSQL flush every commit."""
    sys.path.append(str(Path(__file__).parents[1]))
    with contextlib.ExitStack() as stack:
        if url is None and kind == "sqlite":
            url = f"sqlite:///{stack.enter_context(tempfile.TemporaryDirectory())}/bench.db"
        elif url is None and kind == "redis":
            from tests.support.redis_servers import RedisServer

            url = stack.enter_context(RedisServer()).url()
        elif url is None and kind == "postgres":
            from tests.support.postgres_servers import postgres_server

            url = stack.enter_context(postgres_server(options={"fsync": "on"})).url()
        yield url or "memory://"


def claim(job: str, slot_ms: int, token: str) -> ClaimRequest:
    """Build a claim that accepts slots up to a day old and trims no history."""
    return ClaimRequest(
        job,
        slot_ms,
        token,
        runner="app-7f9c5d-12345-a1b2c3",
        lease_ms=30_000,
        max_attempts=3,
        overlap="skip",
        max_late_ms=10**8,
        keep_ms=10**8,
        history_size=10**6,
        reason="scheduled",
        takeover_of=None,
    )


def versions(stores: Mapping[str, str], *packages: str) -> str:
    """Describe the machine, the servers (given as URLs by kind) and the installed packages."""
    summary = [f"{os.cpu_count()} processors", f"Python {platform.python_version()}"]
    if "sqlite" in stores:
        summary.append(f"SQLite {sqlite3.sqlite_version}")
    if "redis" in stores:
        import redis

        info = redis.Redis.from_url(stores["redis"]).info("server")
        name = "valkey" if "valkey_version" in info else "redis"
        summary.append(f"{name.capitalize()} {info[f'{name}_version']}")
    if "postgres" in stores:
        import psycopg

        with psycopg.connect(stores["postgres"]) as connection:
            summary.append(f"PostgreSQL {connection.info.server_version // 10000}")
    for package in packages:
        with contextlib.suppress(PackageNotFoundError):
            summary.append(f"{'redis-py' if package == 'redis' else package} {version(package)}")
    return ", ".join(summary)
