"""The common styles of opening a SQLAlchemy transaction."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

import sqlalchemy
from sqlalchemy.orm import Session


@contextmanager
def transaction(engine: sqlalchemy.Engine, style: str) -> Iterator[sqlalchemy.Connection]:
    """Yield a connection, and commit its transaction unless the block raises.

    Args:
        engine: The engine to connect with.
        style: `engine.begin`, `session`, or `connect`, in which the first statement begins the transaction.
    """
    if style == "engine.begin":
        with engine.begin() as connection:
            yield connection
    elif style == "session":
        with Session(engine) as session:
            yield session.connection()
            session.commit()
    else:
        with engine.connect() as connection:
            yield connection
            connection.commit()
