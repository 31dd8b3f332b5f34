"""Find the stored jobs that were indexed only through the other kind of URL.

`redis://` and `redis+cluster://` share the jobs' keys, but each has its own indexes. A stored job is *stranded* if it
was written through the other scheme, so that this scheme's indexes lack it or would find it too late.

The mere existence of the other scheme's indexes is no error. A reindex does not delete them, because other instances
may still depend on them. So this check only takes job names from them, and then examines each job.
"""

import sys
from collections.abc import Callable, Sequence

from leaselib._leases.rules import MAX_TIME_MS
from leaselib._util.suggestions import suggest_command
from leaselib.errors import StoreError
from leaselib.stores._connection import Deadline
from leaselib.stores._finding import Finding, error
from leaselib.stores.redis._config import RedisConfig
from leaselib.stores.redis._errors import is_refusal, scheme_of
from leaselib.stores.redis._executor import ScriptExecutor, value_of
from leaselib.stores.redis._indexes.entries import Entries, inspect_jobs
from leaselib.stores.redis._keys import INDEX_NAMES, Keyspace
from leaselib.stores.redis._transport.router import Command

PAGE_SIZE = 250
SAMPLED_JOBS = 1000
"""How many jobs a quick check examines. A sample is enough, because a change of the scheme strands all stored jobs."""


def check_other_scheme(
    config: RedisConfig, executor: ScriptExecutor, get_deadline: Callable[[], Deadline], *, is_thorough: bool
) -> list[Finding]:
    """Return an error if a stored job is stranded. `get_deadline` gives the time limit for each page."""
    for offset in range(0, sys.maxsize if is_thorough else SAMPLED_JOBS, PAGE_SIZE):
        deadline = get_deadline()
        jobs = _read_other_index(config, executor, offset, deadline)
        suspects = _only_stranded(executor, jobs, deadline)
        # Compare the suspects a second time, because a concurrent edit can make a job look stranded for a moment.
        if stranded := _only_stranded(executor, suspects, deadline):
            return [_report(config, stranded[0])]
        if len(jobs) < PAGE_SIZE:
            break
    return []


def _read_other_index(config: RedisConfig, executor: ScriptExecutor, offset: int, deadline: Deadline) -> list[str]:
    _job_set, *index_keys = Keyspace(config.namespace, sharded=not config.sharded).index_keys()
    key = index_keys[INDEX_NAMES.index("all")]
    arguments = [b"ZRANGEBYSCORE", key, b"-inf", b"+inf", b"LIMIT", b"%d" % offset, b"%d" % PAGE_SIZE]
    command = Command(arguments, executor.keyspace.hash_slot(key))
    executor.router.send([command], deadline)
    if is_refusal(command.reply):
        return []  # A user who only reads jobs may lack this permission.
    if isinstance(command.reply, Exception):
        raise executor.store_error(command.reply, node=command.node)
    return [name.decode(errors="replace") for name in command.reply]


def _only_stranded(executor: ScriptExecutor, jobs: Sequence[str], deadline: Deadline) -> list[str]:
    # Read the times in the indexes first, and then the jobs. If a job runs in between, its time in the index `due` then
    # looks too early, which is harmless. In the other order, it would look too late, and the job would be reported.
    stored = executor.run([executor.on_indexes("read_entries", job) for job in jobs], deadline)
    stranded = []
    for job, indexed, actual in zip(jobs, stored, inspect_jobs(executor, jobs, deadline), strict=True):
        if isinstance(actual, StoreError):
            if actual.transient or actual.job is None:
                raise actual
        elif _is_stranded(dict(value_of(indexed)), actual):
            stranded.append(job)
    return stranded


def _is_stranded(indexed: Entries, actual: Entries) -> bool:
    """Return whether the indexes lack a stored job or would find it too late. Jobs in code do not depend on them."""
    is_stored_job = "all" in actual and "code" not in actual
    is_found_late = indexed.get("due", MAX_TIME_MS) > actual.get("due", MAX_TIME_MS)
    return is_stored_job and ("all" not in indexed or is_found_late)


def _report(config: RedisConfig, example: str) -> Finding:
    own = scheme_of(tls=config.tls, sharded=config.sharded)
    other = scheme_of(tls=config.tls, sharded=not config.sharded)
    return error(
        "indexes",
        f"stored jobs such as {example!r} were written through {other}",
        f"Through {own}, they do not run, and listings and exports can omit them. Give all programs the same URL, and "
        f"then run {suggest_command('reindex')}.",
    )
