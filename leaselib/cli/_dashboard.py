"""A dashboard of a store's jobs in the browser.

Needs `pip install 'leaselib[dashboard]'`. It shows all jobs with their leases, the runs of each, the instances, the
store and who did what, and goes on by itself. It can't be used to change anything, unless you add --acts: then whoever
can open it on this machine may pause, run, cancel and reschedule jobs, under your name.

Without --host it is reached from this machine only. To show it to others, mount it in an application that knows its
users: see DASHBOARD.md.

Exit code: 0 after Ctrl-C, 1 if the address is taken, 2 for wrong use.
"""

from __future__ import annotations

import argparse
from typing import Any

from leaselib.cli._store import opened
from leaselib.dashboard import dashboard
from leaselib.errors import ConfigurationError, StoreError
from leaselib.stores._admin import whoever_asks
from leaselib.stores._urls import is_this_machine

THREADS = 8


def run(args: argparse.Namespace) -> int:
    try:
        import waitress
    except ImportError as error:
        raise ConfigurationError("the dashboard needs a server: pip install 'leaselib[dashboard]'") from error
    host = args.host.lower()
    is_local = host != "" and is_this_machine(host)
    if args.acts and not is_local:
        raise ConfigurationError("--acts is for this machine alone: others have to say who they are, see DASHBOARD.md")
    with opened(args) as store:
        store.only_looks = not args.acts
        names = {"localhost", "127.0.0.1", "[::1]", host} if is_local else None
        app = dashboard(store, authorize=_anybody if args.acts else None, hosts=names)
        try:
            server = waitress.create_server(app, host=host, port=args.port, threads=THREADS, ident="")
        except (OSError, ValueError, OverflowError) as error:
            raise StoreError(f"nothing can listen on {host}:{args.port} ({error}): choose another --port") from error
        print(f"http://{f'[{host}]' if ':' in host else host}:{args.port}/  (Ctrl-C ends it)", flush=True)
        server.run()
    return 0


def _anybody(environ: dict[str, Any], act: str, job: str) -> str:  # noqa: ARG001
    """Whoever reaches this machine's own address is taken for who started the dashboard."""
    return whoever_asks()
