"""Find the commands that a server lacks or denies to the user, by trying each in a form that changes nothing.

The server cannot simply be asked, because `ACL DRYRUN` and `ACL GETUSER` need an administrator's permissions.

A probe may fail for another reason than a permission, such as a wrong argument, a key on another node or a full server.
The server checks permissions before all of those, so such an error shows that the command is permitted. However, it
rejects a command with too few arguments before it checks permissions, so each probe must have the required arguments.
"""

from collections.abc import Iterator

from leaselib.stores._connection import Deadline
from leaselib.stores._finding import Finding, error, ok
from leaselib.stores.redis._config import RedisConfig
from leaselib.stores.redis._errors import is_refusal, is_unsupported
from leaselib.stores.redis._keys import Keyspace
from leaselib.stores.redis._transport.node import NodeConnection

# SADD fails harmlessly on a key of another type, so it is tried on the namespace's `epoch`, which is a string.
# If that key is missing, SADD is not tried, and counts as permitted.
_TRY_SADD = "if redis.call('GET', KEYS[1]) then redis.call('SADD', KEYS[1], '') end"
_TRY_IN_SCRIPT = "redis.call(unpack(ARGV))"


def check_commands(config: RedisConfig, connection: NodeConnection, deadline: Deadline) -> Iterator[Finding]:
    """Report the commands that one server does not offer where leaselib uses them, which is mostly in scripts."""
    keyspace = Keyspace(config.namespace, is_cluster=config.is_cluster)
    in_script = ("EVAL", _TRY_IN_SCRIPT, 1, keyspace.absent_key)
    probes = {}
    for name, probe in _probes(config, keyspace).items():
        if probe[0] in ("EVAL", "EVALSHA", "WAIT"):
            probes[name.upper()] = probe
        # Do not require ASKING. A Redis Cluster has it, and a cluster behind a proxy does not need it.
        elif name != "asking":
            probes[f"{name.upper()} in scripts"] = (*in_script, *probe)
    replies = connection.call_all(probes.values(), deadline)
    missing = [name for name, reply in zip(probes, replies, strict=True) if is_unsupported(reply)]
    if "EVAL" in missing:
        missing = ["EVAL"]  # The other probes need it.
    if missing:
        remedy = "Remove wait_replicas" if missing == ["WAIT"] else "Use a server or plan that allows it"
        yield error("commands", f"not supported: {', '.join(missing)}", f"Jobs cannot run without that. {remedy}.")


def check_permissions(config: RedisConfig, connection: NodeConnection, deadline: Deadline) -> Finding:
    """Report the commands that one server denies."""
    keyspace = Keyspace(config.namespace, is_cluster=config.is_cluster)
    probes = _probes(config, keyspace)
    replies = connection.call_all(probes.values(), deadline)
    denied = [name for name, reply in zip(probes, replies, strict=True) if is_refusal(reply)]
    if not {"eval", "get"}.isdisjoint(denied) and "sadd" in denied:
        denied.remove("sadd")  # The probe of SADD uses EVAL and GET, so its refusal proves nothing.
    if not denied:
        return ok("permissions", "all commands are permitted")
    found = f"denied: {', '.join(denied).upper()}"
    rules = " ".join(f"+{name}" for name in denied)
    remedy = f"Change your provider's access rules, or run ACL SETUSER <user> ~leaselib:* {rules}."
    return error("permissions", found, f"Instances with this user cannot run jobs. {remedy}")


def _probes(config: RedisConfig, keyspace: Keyspace) -> dict[str, tuple[str | bytes | int, ...]]:
    key = keyspace.absent_key
    arguments: dict[str, tuple[str | bytes | int, ...]] = {
        "evalsha": ("0" * 40, 1, key),
        "eval": ("return 0", 1, key),
        "time": (),
        "set": (key, "", "XX"),
        "hset": (key, "", "", ""),  # The second field lacks a value, so the command fails without writing.
        "zadd": (key, "XX", 0, ""),
        **dict.fromkeys(("get", "hkeys", "smembers", "scard", "del"), (key,)),
        **dict.fromkeys(("hget", "hmget", "hdel", "zrem", "srem"), (key, "")),
        **dict.fromkeys(("zrangebyscore", "zrevrangebyscore", "zcount"), (key, 0, 0)),
        **dict.fromkeys(("zrangebylex", "zlexcount"), (key, "-", "+")),
    }
    if config.wait_replicas:
        arguments["wait"] = (0, 1)
    if config.is_cluster:
        arguments["asking"] = ()
    probes = {name: (name.upper(), *values) for name, values in arguments.items()}
    return probes | {"sadd": ("EVAL", _TRY_SADD, 1, keyspace.epoch_key)}
