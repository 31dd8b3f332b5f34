"""What endangers the leases on a Redis or Valkey server, by what it says of itself."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing
from functools import partial
from typing import TYPE_CHECKING, Any

import redis

from leaselib.stores._connection import Deadline
from leaselib.stores._finding import Finding, Level, fine, judge, judge_network, note, trouble
from leaselib.stores._urls import is_this_machine
from leaselib.stores.redis import _script
from leaselib.stores.redis._url import Target
from leaselib.stores.redis._wire import SLOTS, name_of, to_store_error

if TYPE_CHECKING:
    from leaselib.stores.redis import RedisStore

NEARLY_FULL = 0.9  # the part of its memory limit from which on a server counts as nearly full
LONGEST_LAG_S = 5  # replicas answer their primary once a second; one that hasn't for so long is frozen, or cut off
NOT_SHOWN = {
    "redis_version": "?",
    "role": "?",
    "maxmemory": "0",
    "maxmemory_policy": "?",
    "used_memory": "0",
    "aof_enabled": "?",
    "connected_slaves": "0",
}
"""Managed servers leave things out."""
APART_S = 1  # clocks of a cluster's nodes that are set by the network are closer than this


def examine(store: RedisStore, timeout: float) -> list[Finding]:
    """See Store.examine. A node of a cluster that doesn't answer is a finding; else it is an error."""
    deadline, servers, more = Deadline(timeout), dict[str, Sequence[Any]](), list[Finding]()
    try:
        nodes = store.route.nodes(deadline)
        if store.scattered and None in nodes:
            advice = "Jobs that belong there don't start. Give these hash slots to nodes: redis-cli --cluster fix."
            more.append(trouble("hash slots", f"{nodes.count(None)} of {SLOTS} have no node", advice))
        places = [place for place in dict.fromkeys(nodes) if place or not store.scattered]
        for number, place in enumerate(places):
            share = Deadline(deadline.left() / (len(places) - number))
            try:
                with closing(store.route.connect(place, share)) as wire:
                    ask = partial(wire.ask, deadline=share)
                    servers[name_of(place)] = [ask("INFO"), ask("CONFIG", "GET", "appendfsync")]
                    more += [] if store.scattered else _judge_databases(store, ask)
            except (redis.RedisError, OSError) as error:
                if not store.scattered:
                    raise
                servers[name_of(place)] = [error, error]
    except (redis.RedisError, OSError) as error:
        raise to_store_error(error, store.target.shown) from error
    return [*judge_servers(servers, store.wait_replicas), *more, judge_way(store.target)]


def _judge_databases(store: RedisStore, ask: Callable[..., Any]) -> Iterator[Finding]:
    """Some proxies and managed servers take SELECT and do nothing: the namespace's epoch is then in each database."""
    mine, key = store.target.options["db"], _script.keys(store.namespace, _script.EPOCH)[0]
    other = 0 if mine else 1
    epoch = ask("GET", key)
    if isinstance(epoch, bytes) and ask("SELECT", other) == b"OK" and ask("GET", key) == epoch:
        yield Finding(
            "trouble" if mine else "note",
            "databases",
            f"/{mine} and /{other} are one place",
            "Programs that name different databases share their jobs here, and each run is started by one of them. "
            "Write /0 into their URLs, and a ?namespace= of its own for each.",
        )


def judge_servers(servers: Mapping[str, Sequence[Any]], wait_replicas: int) -> list[Finding]:
    """By servers' names and what INFO and CONFIG tell. What isn't so of all of a cluster's nodes names its own."""
    found: dict[str, dict[Finding, list[str]]] = {}
    times_s = []
    for name, (info, fsync) in servers.items():
        if isinstance(info, bytes):
            lines = info.decode("utf-8", "replace").splitlines()
            s = {**NOT_SHOWN, **dict(line.split(":", 1) for line in lines if ":" in line)}
            times_s.append(int(s.get("server_time_usec", 0)) / 1e6)
            findings = _judge(s, fsync[1].decode() if isinstance(fsync, list) else "not shown to you", wait_replicas)
        elif isinstance(info, (redis.ConnectionError, redis.TimeoutError, OSError)):
            advice = "The jobs that it holds don't start. Bring it back, or have a replica take its place."
            findings = [trouble("server", f"it can't be used: {info!s:.100}", advice)]
        else:
            advice = "Let the user ask, by ACL SETUSER <user> +info +config|get, or use an administrator's URL."
            findings = [note("server", f"it doesn't tell its settings: {info!s:.100}", advice)]
        for finding in findings:
            found.setdefault(finding.what, {}).setdefault(finding, []).append(name)
    told = []
    for what, each in found.items():
        worse = {finding: names for finding, names in each.items() if finding.level != "fine"}
        if not worse:
            told.append(next(iter(each)) if len(each) == 1 else fine(what, f"on each of {len(servers)} nodes"))
        for finding, names in worse.items():
            where = "" if len(names) == len(servers) else f"{', '.join(names)}: "
            told.append(Finding(finding.level, what, where + finding.found, finding.advice))
    if len(times_s) > 1 and (apart_s := max(times_s) - min(times_s)) > APART_S:
        advice = "Slots are due by the clock of the job's node: some jobs start at a wrong time. Set all by NTP."
        told.append(note("clocks of the nodes", f"{apart_s:.0f} s apart", advice))
    return told


def _judge(s: Mapping[str, str], fsync: str, wait_replicas: int) -> list[Finding]:
    """What one server says of itself. `s`: the fields of INFO."""
    limit, aof = int(s["maxmemory"]), f"append-only file, appendfsync {fsync}"
    most = f"maxmemory {limit / 2**20:,.0f} MiB" if limit else "no maxmemory"
    found = {
        "server": f"Valkey {s['valkey_version']}" if "valkey_version" in s else f"Redis {s['redis_version']}",
        "eviction": f"{s['maxmemory_policy']}, {most}",
        "memory": f"{int(s['used_memory']) / 2**20:,.0f} MiB in use, {most}",
        "persistence": {"0": "no append-only file", "1": aof}.get(s["aof_enabled"], "not shown to you"),
        "replicas": f"{_answering(s)} of {s['connected_slaves']} answer, wait_replicas={wait_replicas}",
    }
    return judge(found, _dangers(s, fsync, wait_replicas))


def _answering(s: Mapping[str, str]) -> int:
    """How many of the connected replicas still do."""
    lags_s = re.findall("lag=([0-9]+)", " ".join(value for name, value in s.items() if name.startswith("slave")))
    return int(s["connected_slaves"]) - sum(int(lag_s) > LONGEST_LAG_S for lag_s in lags_s)


def _dangers(s: Mapping[str, str], fsync: str, wait_replicas: int) -> Iterator[tuple[str, Level, str]]:
    limit, replicas, policy = int(s["maxmemory"]), int(s["connected_slaves"]), s["maxmemory_policy"]
    if s["role"] == "slave":
        yield "server", "trouble", "It is a replica, which takes no writes: no job starts. Name its primary."
    if policy.startswith("allkeys"):  # other policies spare leaselib's keys, which have no time to live
        advice = "When its memory is full, the server may drop the record of any run, which then starts again."
        yield "eviction", "trouble" if limit else "note", f"{advice} Set maxmemory-policy to noeviction."
    elif int(s["used_memory"]) > NEARLY_FULL * limit > 0:
        advice = "Once nothing is left to drop, the server refuses every write, and no job starts. Raise maxmemory."
        yield "memory", "trouble" if policy == "noeviction" else "note", advice
    if s["aof_enabled"] == "0":
        keeps = "then CONFIG REWRITE" if s.get("config_file") else "start it with --appendonly yes from then on"
        advice = "A restart forgets the latest runs, or all of them: they may start again. Send the running server"
        advice += f" CONFIG SET appendonly yes, and {keeps}. Switched on by a restart alone, it would begin empty."
        yield "persistence", "note" if replicas else "trouble", advice
    if fsync != "always":
        advice = "A power cut may forget the last second, with `no` half a minute: runs of that time may start again."
        yield "persistence", "trouble" if fsync == "no" else "note", f"{advice} Only `always` forgets none."
    if wait_replicas > _answering(s):
        yield "replicas", "trouble", "No job starts before so many answer. Start them, or lower wait_replicas."
    if replicas and not wait_replicas:
        advice = "After a failover the latest claims may be lost, and their runs start again. ?wait_replicas=1 makes"
        advice += " that rare, and min-replicas-to-write 1 stops a primary that was cut off; but with either"
        yield "replicas", "note", f"{advice} no job starts while no replica is connected."


def judge_way(target: Target) -> Finding:
    """See `judge_network`. Sentinels and nodes here may name servers elsewhere."""
    return judge_network(
        "TLS, but the server's identity isn't verified" if target.tls else "not encrypted",
        is_local=target.kind == "unix" or (target.kind == "single" and is_this_machine(target.addresses[0][0])),
        is_verified=bool(target.options.get("ssl_check_hostname")),
        remedy="use rediss:// (rediss+sentinel://, rediss+cluster://), with ?ssl_ca_certs=FILE if need be",
    )
