"""A dashboard of a store's jobs, as a WSGI application to mount, or to run alone as `leaselib dashboard URL`.

    from leaselib.dashboard import dashboard

    application = dashboard("sqlite:///jobs.db")

It needs a store and no scheduler. DASHBOARD.md beside this package tells how it is mounted, and who may do what.
"""

from __future__ import annotations

from collections.abc import Iterable

from leaselib.dashboard._acts import Authorize
from leaselib.dashboard._app import Dashboard
from leaselib.errors import ConfigurationError
from leaselib.stores import Store, open_store

__all__ = ["Dashboard", "dashboard"]


def dashboard(
    store: Store | str,
    *,
    authorize: Authorize | None = None,
    details: bool = True,
    secret: str | None = None,
    hosts: Iterable[str] | None = None,
) -> Dashboard:
    """A WSGI application that shows a store's jobs, under any prefix. Without `authorize` it can only be looked at.

    Whoever reaches it sees it: the application that it is mounted in, or a proxy, decides who does.

    Args:
        store: a Store or its URL. Looks create and change nothing there.
        authorize: `authorize(environ, act, job)` is asked before each act, and for which acts a page offers forms. It
            returns the user's name, which is logged, or None if he may not. `act` is `run`, `pause`, `resume`,
            `reschedule`, `cancel` or `purge`.
        details: whether errors, results, checkpoints and the words of a progress are shown.
        secret: what protects forms against forged requests, the same in all processes; by default one that the first
            act's form leaves in the store.
        hosts: the names under which it may be asked for, without ports; by default any. For a dashboard without a proxy
            or an application before it: else a page elsewhere could give its own name this machine's address.

    Raises:
        ConfigurationError: no store is meant, or one of memory by its URL, which would be empty; an option of a
            wrong type.
    """
    if isinstance(store, str):
        url, store = store, open_store(store)
        if url.strip().lower().startswith("memory:"):
            raise ConfigurationError("a store in memory is seen by its own program alone: give the Store itself")
    if not isinstance(store, Store):
        raise ConfigurationError(f"dashboard() needs a Store or its URL, not {store!r:.100}")
    if not (secret is None or isinstance(secret, str)):
        raise ConfigurationError(f"secret must be a str, such as key.hex(); this is of type {type(secret).__name__}")
    if isinstance(hosts, str):
        raise ConfigurationError(f"hosts is a list of names: write hosts=[{hosts!r:.100}]")
    if authorize and not callable(authorize):
        raise ConfigurationError(f"authorize must be a function of (environ, act, job), not {authorize!r:.100}")
    return Dashboard(store, authorize, details=details, secret=secret, hosts=hosts)
