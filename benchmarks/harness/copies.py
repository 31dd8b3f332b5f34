"""Fill a store with copies of one job. The server makes them, which is many times as fast as `put_jobs`."""

from __future__ import annotations

from contextlib import closing
from datetime import timedelta

from leaselib import At, open_store

ORIGINAL = "original"
REDIS_BATCH = 50_000
REDIS_SCRIPT = """
local original, first, last = ARGV[1], ARGV[2], ARGV[3]
for _, key in ipairs(KEYS) do
    local score = redis.call('TYPE', key).ok == 'zset' and redis.call('ZSCORE', key, original)
    local before, after = key:match('^(.*)' .. original .. '(.*)$')
    for number = first, last do
        local name = string.format('copy%09d', number)
        if score then
            redis.call('ZADD', key, score, name)
        elseif before then
            redis.call('COPY', key, before .. name .. after)
        end
    end
end
"""


def copy_name(number: int) -> str:
    return f"copy{number:09}"


def fill_with_copies(kind: str, url: str, count: int) -> None:
    """Give an empty Redis or PostgreSQL store this many waiting one-offs, named by `copy_name` from 1."""
    with closing(open_store(url)) as store:
        store.put_job(ORIGINAL, "run", At(store.now() + timedelta(days=1)), kwargs={"job": 0})
        (_copy_in_redis if kind == "redis" else _copy_in_postgres)(url, count)
        store.delete_job(ORIGINAL)
        last = copy_name(count)
        if [job.name for job in store.find_jobs(prefix=last)] != [last]:
            raise RuntimeError(f"The copies in {kind} are incomplete. Adapt {__file__} to the store's layout.")


def _copy_in_redis(url: str, count: int) -> None:
    import redis

    with redis.Redis.from_url(url, socket_timeout=None) as client:
        keys = client.keys()
        for first in range(1, count + 1, REDIS_BATCH):
            client.eval(REDIS_SCRIPT, len(keys), *keys, ORIGINAL, first, min(count, first + REDIS_BATCH - 1))


def _copy_in_postgres(url: str, count: int) -> None:
    import psycopg

    with psycopg.connect(url, autocommit=True) as connection:
        connection.execute("SET session_replication_role = replica")  # Copying the indexes is quicker than a trigger.
        for table in ("leaselib.jobs", "leaselib.job_indexes"):
            columns = [column.name for column in connection.execute(f"SELECT * FROM {table} LIMIT 0").description]
            values = ", ".join("'copy' || lpad(n::text, 9, '0')" if name == "job" else name for name in columns)
            connection.execute(
                f"INSERT INTO {table} SELECT {values} FROM {table}, LATERAL "
                f"(SELECT generate_series(1, {count}) AS n, job AS copied) numbers WHERE job = '{ORIGINAL}'"
            )
            connection.execute(f"ANALYZE {table}")
