"""Every time limit on a request to the store. Each follows from the job's lease or from `DEFAULT_TIMEOUT_S`.

An application's call, such as `put_job`, has a limit for the whole request, because somebody is waiting for it. The
limit of an instance's own request is for *silence*: when a reply arrives, the time spent waiting for it is given back.
With a limit of 5 s, a search with three round trips of 4 s each therefore succeeds, but an outage is still noticed
after 5 s. `_util.patience` implements that.

| request | limit | by default | applies to |
| --- | --- | --- | --- |
| an application's call or a command | its `timeout`, or `DEFAULT_TIMEOUT_S` | 10 s | the request |
| a read for a page of the dashboard | `REQUEST_TIMEOUT_S` | 5 s | the request |
| a heartbeat, or the probe that precedes it after an outage | `beat_timeout_ms` | 5 s | silence |
| a claim, an outcome or a poll | `call_timeout_ms` | 10 s | silence |
| a read that a handler makes through `ctx` | `call_timeout_ms` or `DEFAULT_TIMEOUT_S` | 10 s | silence |
| the scan for overdue jobs | `DEFAULT_TIMEOUT_S` | 10 s | silence |
| any other request of an instance, as for an alert | `REQUEST_TIMEOUT_S` | 5 s | silence |
| an optional step of a request | `BRIEF_TIMEOUT_S`, or twice that | 1 or 2 s | see `Deadline.brief` |

A batch has the shortest limit of its requests. A batch that starts or renews a lease also has a limit on its total
duration, because the lease is running out meanwhile. That total limit is `SLOW_BATCH_FACTOR` times the ordinary one. On
a slow store, it can fail a poll for stored jobs that shares its batch with a claim. After such a failure, the next poll
is therefore sent without claims.

Do not raise a limit to suit a slow store. After a failover, a request can spend its limit on a dead connection.
With a longer limit, leases could expire meanwhile, and an instance that is shutting down might not record its outcomes.
"""

DEFAULT_TIMEOUT_S = 10.0
REQUEST_TIMEOUT_S = DEFAULT_TIMEOUT_S / 2
BRIEF_TIMEOUT_S = DEFAULT_TIMEOUT_S / 10

HEARTBEATS_PER_LEASE = 6
SLOW_BATCH_FACTOR = 2
"""How many times its limit a batch that starts or renews a lease may take in total.

A claim's limit is normally at most a third of the lease, so its batch ends within two thirds. That is before the runner
would have to abort the attempt, which happens after three quarters of the lease at the earliest.
"""

_MIN_TIMEOUT_MS = 50


def call_timeout_ms(lease_ms: int) -> int:
    """Return the limit of a claim or an outcome. It leaves time for retries within one lease."""
    return max(_MIN_TIMEOUT_MS, min(round(DEFAULT_TIMEOUT_S * 1000), lease_ms // 3))


def beat_timeout_ms(lease_ms: int, heartbeat_ms: int) -> int:
    """Return the limit of a heartbeat. It is short enough that an unanswered heartbeat does not delay the next."""
    return max(_MIN_TIMEOUT_MS, min(heartbeat_ms, lease_ms // HEARTBEATS_PER_LEASE))
