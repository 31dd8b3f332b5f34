"""The common styles of opening a SQLAlchemy or Django transaction."""

import json
import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager

import sqlalchemy
from sqlalchemy.orm import Session

from tests.support.programs import PROJECT_ROOT

_DJANGO_PROGRAM = """
import json, sys
from django.conf import settings
from django.db import connection, transaction
from leaselib import open_store
from leaselib._leases.requests import UpdateJobMetadata

settings.configure(DATABASES={"default": json.loads(sys.argv[2])})
store = open_store(sys.argv[1])
store._send_in_transaction(connection, UpdateJobMetadata.of("autocommit", {"since": 0}))
for job in ("committed", "rolled-back"):
    with transaction.atomic():
        store._send_in_transaction(connection, UpdateJobMetadata.of(job, {"since": 0}))
        transaction.set_rollback(job == "rolled-back")
"""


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


def update_jobs_with_django(store_url: str, database: Mapping[str, object]) -> None:
    """Write the jobs `autocommit`, `committed` and `rolled-back` in a new process, since Django's state is global."""
    command = [sys.executable, "-c", _DJANGO_PROGRAM, store_url, json.dumps(database)]
    subprocess.run(command, cwd=PROJECT_ROOT, check=True)
