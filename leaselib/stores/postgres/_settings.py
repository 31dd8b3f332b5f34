"""What endangers the leases in a PostgreSQL database, by its server's settings, which any role may ask for."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from leaselib.stores._finding import Finding, Level, judge, judge_network
from leaselib.stores._urls import is_this_machine

ASK = """
SELECT name, setting FROM pg_catalog.pg_settings
UNION ALL SELECT 'role', quote_ident(current_user)
UNION ALL SELECT 'standbys', count(*)::text FROM pg_catalog.pg_stat_replication
UNION ALL SELECT 'clients', sum(numbackends)::text FROM pg_catalog.pg_stat_database
UNION ALL SELECT 'oldest_s', coalesce(extract(epoch FROM max(clock_timestamp() - xact_start))::bigint, 0)::text
    FROM pg_catalog.pg_stat_activity WHERE datname = current_database()
"""
"""Names and values. `oldest_s`: how long the oldest transaction has been open, of those that the role may see."""
TIMEOUTS, LEAST_STATEMENT_MS = ("statement_timeout", "transaction_timeout"), 1_000
NEARLY_ALL = 0.9  # the part of max_connections from which on new instances may find none


def examine(rows: Sequence[Sequence[bytes | None]], hosts: Sequence[str], sslmode: str) -> list[Finding]:
    """See Store.examine. `rows`: the answer to ASK; `hosts` and `sslmode`: what the URL says."""
    s = {(name or b"").decode(): (value or b"").decode() for name, value in rows}
    found = {
        "server": f"PostgreSQL {s['server_version'].split()[0]}",
        "durability": f"fsync {s['fsync']}, full_page_writes {s['full_page_writes']}",
        "standbys": f"{s['standbys']} connected, synchronous_standby_names={s['synchronous_standby_names']!r:.60}",
        "time-outs": ", ".join(f"{name} {s[name]} ms" for name in TIMEOUTS if name in s),
        "vacuum": f"autovacuum {s['autovacuum']}, the oldest transaction {int(s['oldest_s']) // 3600} h old",
        "connections": f"{s['clients']} of {s['max_connections']} in use",
        "open transactions": f"idle_in_transaction_session_timeout {s['idle_in_transaction_session_timeout']} ms",
    }
    return [*judge(found, _dangers(s)), judge_way(hosts, sslmode)]


def _dangers(s: Mapping[str, str]) -> Iterator[tuple[str, Level, str]]:
    if "off" in (s["fsync"], s["full_page_writes"]):
        advice = "A crash of the machine can damage the database, or forget runs that ended, which then start again."
        yield "durability", "trouble", f"{advice} Turn both on."
    if s["standbys"] == "0" and s["synchronous_standby_names"]:
        advice = "Every claim waits for one of those named, so no job starts. Start it, or empty the setting."
        yield "standbys", "trouble", advice
    elif s["standbys"] != "0" and not s["synchronous_standby_names"]:
        advice = "After a failover the latest claims may be lost, and their runs start again. Against that, set "
        advice += "synchronous_standby_names to two or more: while none of them answers, every commit waits."
        yield "standbys", "note", advice
    if any(0 < int(s.get(name, "0")) < LEAST_STATEMENT_MS for name in TIMEOUTS):
        advice = "On a busy server claims and heartbeats are cancelled, and leases lost. Raise it to 10 s."
        yield "time-outs", "trouble", advice
    if int(s["clients"]) >= NEARLY_ALL * int(s["max_connections"]):
        advice = "An instance that finds none starts no job and loses leases. Raise max_connections, or use a pooler."
        yield "connections", "note", advice
    if s["autovacuum"] != "on":
        yield "vacuum", "trouble", "Claims get slower with each heartbeat ever sent. Turn it on."
    if int(s["oldest_s"]) >= 3600:
        advice = "Nothing that was deleted since can be cleaned up, and claims get slower. Look into pg_stat_activity."
        yield "vacuum", "note", advice
    if s["idle_in_transaction_session_timeout"] == "0":
        advice = "While its client is frozen, nobody takes a run over whose handler called ctx.confirm or ctx.finish."
        advice += f" If yours call them: ALTER ROLE {s['role']} SET idle_in_transaction_session_timeout = '5min'; "
        yield "open transactions", "note", f"{advice}New connections have it then."


def judge_way(hosts: Sequence[str], sslmode: str) -> Finding:
    """See `judge_network`."""
    return judge_network(
        f"sslmode={sslmode}",
        is_local=all(map(is_this_machine, hosts)),
        is_verified=sslmode == "verify-full",
        remedy="add ?sslmode=verify-full",
    )
