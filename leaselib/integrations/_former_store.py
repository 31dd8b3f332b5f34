"""Find the stored jobs that stayed in a site's SQLite database when its settings began to name another store."""

import shlex
from collections.abc import Iterable
from pathlib import Path

from leaselib import MemoryStore, Scheduler, SQLiteStore
from leaselib.integrations._hosting import UnconfiguredStore
from leaselib.stores import Store, sqlite_url


def describe_stranded_jobs(scheduler: Scheduler, store: Store, databases: Iterable[Path]) -> list[str]:
    """Return a warning for each namespace in these files in which jobs wait for one of the scheduler's handlers.

    The jobs of other handlers may belong to another scheduler, which still uses the file.
    """
    handlers = list(scheduler._internals.application.handlers)
    if not handlers or isinstance(store, MemoryStore | UnconfiguredStore):  # These stand in during tests and builds.
        return []
    files = {path.resolve() for path in databases}
    if isinstance(store, SQLiteStore):
        files.discard(Path(store.path).resolve())
    warnings = []
    for file in sorted(files):
        for namespace, count in SQLiteStore(file)._count_waiting_jobs(handlers).items():
            url = shlex.quote(sqlite_url(str(file), namespace))
            program = shlex.join(store._client.invocation.program)
            warnings.append(
                f"{file} still has waiting stored jobs ({count}), but leaselib now uses another store, and does not "
                f"run them. Unless you have already moved them, run `leaselib export {url} --output jobs.jsonl` and "
                f"`{program} import jobs.jsonl`. Then run `leaselib pause {url} --yes` and "
                f"`leaselib cancel {url} --all`. This ends the warning, and keeps a rollback of the settings from "
                "repeating the jobs."
            )
    return warnings
