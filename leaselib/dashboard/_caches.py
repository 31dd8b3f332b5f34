"""Caches that limit the load on the store, because every open page refreshes once a second.

| cache | keeps | until |
| --- | --- | --- |
| `TimedCache` | one result about the whole store | it expires |
| `FingerprintCache` | one result for each of a few keys, such as jobs or URLs | the key's fingerprint changes |
| `SparklineCache` | the recent runs of many jobs, which are read together | the job's fingerprint changes |

A *fingerprint* is a value that the caller has anyway, and that changes when the result should be read again. Examples
are a job's run counts, and the current time divided by a maximum age.

The caches need no locks, because their content is replaced rather than modified. At worst, two threads run the same
query.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import NamedTuple

from leaselib._leases.views import Run
from leaselib._util import clock

MAX_CACHED_HISTORIES = 3000
MAX_CACHED_JOB_PAGES = 10
LARGE_RESULT_TTL_MS = 2_000
"""Counting the jobs of a large store is most of a page's cost, so every other refresh reuses the counts."""
SLOW_QUERY_MS = 250
SLOW_QUERY_TTL_FACTOR = 20
"""A slow query's result is cached for this multiple of its duration, which limits the load on the store."""


class _CachedHistory(NamedTuple):
    fingerprint: object
    runs: tuple[Run, ...]


@dataclass(frozen=True)
class _CachedResult[T]:
    value: T
    query_duration_ms: int
    expires_ms: int


class TimedCache[**P, T]:
    """A query whose result all viewers share for a limited time.

    With a `ttl_ms` of 0, a result is reused only if it is large or if the query is slow. A call passes its
    arguments on to the query, but they do not select the result.
    """

    def __init__(self, query: Callable[P, T], ttl_ms: int, is_large: Callable[[T], bool] = lambda _: False) -> None:
        self._query = query
        self._is_large = is_large
        self._ttl_ms = ttl_ms
        self._result: _CachedResult[T] | None = None

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> T:
        previous = self._result
        started_ms = clock.SYSTEM.boot_ms()
        if previous is not None and started_ms < previous.expires_ms:
            return previous.value
        value = self._query(*args, **kwargs)
        duration_ms = clock.SYSTEM.boot_ms() - started_ms
        ttl_ms = LARGE_RESULT_TTL_MS if self._is_large(value) else self._ttl_ms
        # Take the shorter of the last two durations. Otherwise one stall of 3 s would keep a result for a minute.
        faster_ms = 0 if previous is None else min(duration_ms, previous.query_duration_ms)
        if faster_ms >= SLOW_QUERY_MS:
            ttl_ms = max(ttl_ms, SLOW_QUERY_TTL_FACTOR * faster_ms)
        self._result = _CachedResult(value=value, query_duration_ms=duration_ms, expires_ms=started_ms + ttl_ms)
        return value


class FingerprintCache[T]:
    """Keeps one result for each of a few keys, until the key's fingerprint changes. A full cache is emptied."""

    def __init__(self) -> None:
        self._results: dict[str, tuple[object, T]] = {}

    def __call__(self, key: str, fingerprint: object, query: Callable[[], T]) -> T:
        results = self._results
        if key in results:
            known_fingerprint, value = results[key]
            if known_fingerprint == fingerprint:
                return value
        elif len(results) >= MAX_CACHED_JOB_PAGES:
            results = {}
        value = query()
        self._results = results | {key: (fingerprint, value)}
        return value


class SparklineCache:
    """Keeps the recent runs of the jobs in lists, and reads all outdated ones with one query."""

    def __init__(self) -> None:
        self._histories: dict[str, _CachedHistory] = {}

    def __call__(
        self, fingerprints: Mapping[str, object], query: Callable[[list[str]], Mapping[str, tuple[Run, ...]]]
    ) -> dict[str, tuple[Run, ...]]:
        cache = self._histories
        if len(cache) >= MAX_CACHED_HISTORIES:
            cache = {}
        stale = []
        for name, fingerprint in fingerprints.items():
            if name not in cache or cache[name].fingerprint != fingerprint:
                stale.append(name)
        if stale:
            cache = dict(cache)  # Other threads may be reading the old one.
            for name, runs in query(stale).items():
                cache[name] = _CachedHistory(fingerprints[name], runs)
            self._histories = cache
        return {name: cache[name].runs for name in fingerprints}
