"""Find the commands that a server denies to the store's user, by trying each in a form that changes nothing.

`ACL DRYRUN` and `ACL GETUSER` are for administrators. A server checks permissions before it looks at a command's
arguments, its key's node or its own memory, so any other error means that the command is permitted.
"""

from __future__ import annotations

from collections.abc import Collection

from leaselib.stores._connection import Deadline
from leaselib.stores._finding import Finding, error, ok, warning
from leaselib.stores.redis._config import RedisConfig
from leaselib.stores.redis._errors import is_refusal
from leaselib.stores.redis._keys import EPOCH, INDEX_NAMES, Keyspace
from leaselib.stores.redis._node import NodeConnection

_HAVE_FALLBACKS = {"zlexcount", "zcount", "scard", "srem"}
# SADD has no harmless form, except on a key that exists with another type.
_TRY_SADD = "if redis.call('GET', KEYS[1]) then redis.call('SADD', KEYS[1], '') end"


def check_permissions(config: RedisConfig, connection: NodeConnection, deadline: Deadline) -> Finding:
    """Report the commands that one server denies, and what their lack prevents."""
    keyspace = Keyspace(config.namespace, sharded=config.sharded)
    denied = [
        name
        for name, probe in _probes(config, keyspace).items()
        if is_refusal(connection.call(*probe, deadline=deadline))
    ]
    if not {"eval", "get"}.isdisjoint(denied) and "sadd" in denied:
        denied.remove("sadd")  # Its probe needs those.
    _job_set, *index_keys = keyspace.index_keys()
    # Only stored jobs are in `due`, and all its scores are 0. This finds one without needing ZRANGEBYLEX.
    due = connection.call("ZRANGEBYSCORE", index_keys[INDEX_NAMES.index("due")], 0, 0, "LIMIT", 0, 1, deadline=deadline)
    return evaluate_permissions(denied, has_stored_jobs=isinstance(due, list) and bool(due))


def evaluate_permissions(denied: Collection[str], *, has_stored_jobs: bool) -> Finding:
    """Rate the lack of some commands."""
    if not denied:
        return ok("permissions", "all commands are permitted")
    found = f"denied: {', '.join(denied).upper()}"
    remedy = f"Run ACL SETUSER <user> ~leaselib:* {' '.join(f'+{name}' for name in denied)}."
    essential = set(denied) - _HAVE_FALLBACKS
    if essential - {"zrangebylex"}:
        return error("permissions", found, f"Instances with this user cannot run jobs. {remedy}")
    if essential:
        report = error if has_stored_jobs else warning
        return report("permissions", found, f"Instances with this user cannot run stored jobs. {remedy}")
    return warning("permissions", found, f"Listings slow down as jobs are added. {remedy}")


def _probes(config: RedisConfig, keyspace: Keyspace) -> dict[str, tuple[str | bytes | int, ...]]:
    key = keyspace.for_namespace("absent").first
    arguments: dict[str, tuple[str | bytes | int, ...]] = {
        "evalsha": ("0" * 40, 1, key),
        "eval": ("return 0", 1, key),
        "time": (),
        "set": (key, "", "XX"),
        "hset": (key, "", "", ""),  # The second field has no value.
        "zadd": (key, "XX", 0, ""),
        **dict.fromkeys(("get", "hkeys", "smembers", "scard", "del"), (key,)),
        **dict.fromkeys(("hget", "hmget", "hdel", "zrem", "srem"), (key, "")),
        **dict.fromkeys(("zrangebyscore", "zrevrangebyscore", "zcount"), (key, 0, 0)),
        **dict.fromkeys(("zrangebylex", "zlexcount"), (key, "-", "+")),
    }
    if config.wait_replicas:
        arguments["wait"] = (0, 1)
    if config.sharded:
        arguments["asking"] = ()
    probes = {name: (name.upper(), *values) for name, values in arguments.items()}
    return probes | {"sadd": ("EVAL", _TRY_SADD, 1, keyspace.for_namespace(EPOCH).first)}
