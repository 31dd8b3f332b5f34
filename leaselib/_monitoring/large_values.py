"""Leave large arguments, results and checkpoints out of the jobs that a summary reads.

A summary keeps a thousand jobs in memory, but shows the values of only a few. With values of 64 KiB, each job would
need 400 kB. So it replaces each large value with `OMITTED` as soon as its batch has been read. Never store such a job.
"""

import json
import math
from collections.abc import Iterable
from itertools import batched

from leaselib._jobs.definitions.registry import STORED_DEFINITION_KEY
from leaselib._leases.formats.checkpoints import replace_result
from leaselib._leases.formats.decoding import DECODE_ERRORS
from leaselib._leases.records import JobState, RunRecord
from leaselib._leases.rules.jobs import with_changes
from leaselib._leases.run_input import RunInput
from leaselib._operations.storage import JOBS_PER_QUERY, BoundStore
from leaselib.errors import StoreError

MAX_KEPT_LENGTH = 4096
OMITTED = "(too large for a summary)"


class TooMuchToRead(Exception):
    """The jobs' large values exceed the reader's budget."""


def read_without_large_values(
    store: BoundStore, names: Iterable[str], counted: int, budget: float = math.inf
) -> dict[str, JobState | StoreError]:
    """Read jobs as `job_states` does.

    The store still sends the large values. Once they have more characters than `budget`, raise TooMuchToRead instead of
    reading another batch.
    """
    states: dict[str, JobState | StoreError] = {}
    for batch in batched(names, JOBS_PER_QUERY):
        if budget < 0:
            raise TooMuchToRead
        for name, state in store.job_states(batch, counted).items():
            if isinstance(state, StoreError):
                states[name] = state
            else:
                states[name] = _shorten_job(state)
                budget -= _length_of_large_values(state)
    return states


def _length_of_large_values(state: JobState) -> int:
    texts = [state.metadata.get(STORED_DEFINITION_KEY), *state.metadata.get("resume", ())]
    for run in filter(None, (state.newest, *state.unfinished)):
        texts += [run.run_input, run.checkpoint]
    return sum(len(text) for text in texts if isinstance(text, str) and _is_large(text))


def _shorten_job(state: JobState) -> JobState:
    shortened: dict[str, str] = {}  # A run mostly has a copy of its job's definition.

    def shorten_definition(text: str) -> str:
        return shortened.get(text) or shortened.setdefault(text, _shorten_definition(text))

    def shorten_run(run: RunRecord) -> RunRecord:
        if _is_large(run.run_input) and (origin := RunInput.decode(run.run_input)).definition is not None:
            run = run._replace(run_input=origin._replace(definition=shorten_definition(origin.definition)).encode())
        return _shorten_payload(run)

    text = dict(state.metadata).get(STORED_DEFINITION_KEY)
    if isinstance(text, str) and _is_large(text):
        state = with_changes(state, {STORED_DEFINITION_KEY: shorten_definition(text)})
    if "resume" in state.metadata:  # No summary shows the checkpoint for a later try.
        state = with_changes(state, {"resume": None})
    newest = None if state.newest is None else shorten_run(state.newest)
    return state._replace(newest=newest, unfinished=tuple(map(shorten_run, state.unfinished)))


def _shorten_definition(text: str) -> str:
    try:
        return json.dumps(json.loads(text) | {"kwargs": {"...": OMITTED}, "types": None})
    except DECODE_ERRORS:
        return text  # The view reports a malformed definition.


def _shorten_payload(run: RunRecord) -> RunRecord:
    if run.checkpoint is None or not _is_large(run.checkpoint):
        return run
    if run.status == "running":
        return run._replace(checkpoint=json.dumps(OMITTED))
    return run._replace(checkpoint=replace_result(run.checkpoint, OMITTED)) if run.status == "success" else run


def _is_large(text: str | None) -> bool:
    return text is not None and len(text) > MAX_KEPT_LENGTH
