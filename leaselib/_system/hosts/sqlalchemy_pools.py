"""Read the size of Flask-SQLAlchemy's connection pools."""

import sys
from typing import Any

from leaselib._system.hosts.internals import best_effort
from leaselib._system.hosts.stack import loaded_module


def pool_limits(app: Any) -> dict[str | None, int]:
    """Return how many connections each database of a Flask application can open, by bind key, if it has a limit."""
    extension = app.extensions.get("sqlalchemy")
    extension_class = getattr(loaded_module("flask_sqlalchemy"), "SQLAlchemy", None)
    if extension_class is None or not isinstance(extension, extension_class):  # Other packages use the same key.
        return {}
    limits = {}
    with best_effort("Flask-SQLAlchemy or SQLAlchemy", "check whether jobs can empty a connection pool"):
        # The public `engines` needs an app context, whose end would call the application's teardown functions.
        for key, engine in extension._app_engines.get(app, {}).items():
            pool = engine.pool
            if isinstance(pool, sys.modules["sqlalchemy.pool"].QueuePool) and pool._max_overflow >= 0:
                limits[key] = pool.size() + pool._max_overflow
    return limits
