"""The lines and files that `leaselib import` accepts."""

import gzip
import io
import json
import tracemalloc

import pytest
from hypothesis import given, seed
from hypothesis import strategies as st

from leaselib import ConfigurationError, Every
from leaselib._jobs.definitions.registry import StoredDefinition
from leaselib._leases.metadata import (
    Doubt,
    EarlyStart,
    LastSkip,
    LaterTry,
    MissingRange,
    Pause,
    SavedCheckpoint,
    ScheduleOverride,
)
from leaselib._leases.requests import UpdateJobMetadata
from leaselib._operations.action import MAX_REASON_LENGTH, clean_reason
from leaselib._operations.transfer import reading
from leaselib._operations.transfer.codec import decode_line, encode_line
from leaselib._operations.transfer.exporting import ExportResult, export_lines
from leaselib._operations.transfer.items import HandlerItem, Header, JobItem, RunItem, StoredItem
from leaselib._operations.transfer.reading import MAX_REPORTED_LINES, InvalidExportError, read_export
from leaselib.stores import MemoryStore

JOB = {
    "type": "stored-job",
    "name": "remind:é",
    "handler": "remind",
    "schedule": "at 2040-01-01T09:00:00Z",
    "kwargs": {"password": "hunter2"},
    "options": {"max_late": 5.0},
    "retention": 60.0,
    "since": "2026-01-01T00:00:00Z",
    "due": "2040-01-01T09:00:00Z",
}
TIME = JOB["since"]
LOST = {"first": TIME, "last": TIME, "reason": "busy", "count": 1}
HEADER = '{"type": "header", "format": 1, "exported": "2026-01-01T00:00:00Z"}'
END = '{"type": "end"}'
FILE = f"{HEADER}\n{json.dumps(JOB, ensure_ascii=False)}\n{END}\n"

times = st.integers(0, 250_000_000_000_000)
names = st.text(st.characters(categories=["L", "N", "P", "S"]), min_size=1, max_size=10)
texts = st.text(st.characters(exclude_characters="\0", codec="utf-8"), max_size=10).map(clean_reason)
scalars = st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False, allow_infinity=False) | st.text()
values = st.recursive(scalars, lambda inner: st.lists(inner) | st.dictionaries(st.text(), inner), max_leaves=4)
schedules = st.sampled_from(["every 5 min", "at 2040-01-01T09:00:00.250Z", "cron '0 6 * * *' Europe/Paris"])
options = st.sampled_from([{}, {"max_late": 0.5, "overlap": "allow"}, {"max_attempts": 1}])
kwargs = st.dictionaries(st.text(), values, max_size=2)
definitions = st.one_of(
    st.builds(StoredDefinition, names, schedules, kwargs, options, st.just("")),
    st.builds(StoredDefinition, names, st.just("every 5 min"), kwargs, options, st.just("Asia/Tokyo")),
)
pauses = st.builds(Pause, st.none() | times, times, names, texts)
counts = st.integers(1, 1000)
later_tries = st.none() | st.builds(LaterTry, times, times, counts, counts)
early_starts = st.none() | st.builds(EarlyStart, times, times)
retentions = st.integers(0, 10**12)
runs = st.builds(
    RunItem,
    times,
    st.sampled_from(["success", "failed", "unfinished", "expired"]),
    error=st.none() | names,
    rerun_of_ms=st.none() | times,
    checkpoint=st.sampled_from([None, "0", '{"row":7}']),
    definition=st.none() | definitions,
    expired_attempts=st.integers(1, 3),
    result=st.sampled_from([None, "false", '{"cursor":7}']),
    result_error=st.none(),  # Only a success has one.
)
try_checkpoints = st.none() | st.sampled_from(["0", '{"page":3}'])
stored_jobs = st.builds(
    JobItem,
    names,
    stored=st.builds(
        StoredItem, definitions, retentions, times, times, st.none(), later_tries, early_starts, try_checkpoints
    )
    | st.builds(
        StoredItem, definitions, retentions, times, st.none(), times, later_tries, early_starts, try_checkpoints
    ),
    pause=st.none() | pauses,
    paused_from_ms=st.none() | times,
    is_bulk_pause=st.booleans(),
    own_pause=st.none() | pauses,
    override=st.none() | st.builds(ScheduleOverride, st.none() | schedules, times, names, texts),
    runs=st.tuples() | st.tuples(runs),
    failed=st.booleans(),
    skipped=st.none() | st.builds(LastSkip, times, st.just("overlap"), counts),
    lost=st.tuples()
    | st.tuples(st.builds(MissingRange, st.just(0), times, st.just("busy"), counts, st.none() | schedules)),
    reruns=st.lists(times, max_size=2).map(tuple),
    code_due_ms=st.none(),
    code_schedule=st.none(),
    hidden_until_ms=st.none(),
    overridden_one_off=st.none(),
    ignores_slot=st.just(False),
    done_until_ms=st.none() | times.filter(bool),
    doubt=st.none()
    | st.builds(
        Doubt,
        times,
        due_ms=st.none() | times,
        slots=st.sampled_from([(), (MissingRange(0, 0, "unfinished", 1),)]),
        is_gone=st.booleans(),
        backup_ms=st.none() | times,
        checkpoint=st.none() | st.builds(SavedCheckpoint, times, st.just('{"row":7}')),
        pause=st.none(),  # Only the remainder of a replaced job has one, and an export leaves out its doubt.
    ),
)


@st.composite
def code_jobs(draw):
    job = draw(stored_jobs)._replace(stored=None, ignores_slot=draw(st.booleans()))
    if not job.ignores_slot:
        job = job._replace(done_until_ms=None)
    due_ms, schedule = draw(st.none() | times), draw(st.none() | schedules)
    if due_ms is None:
        return job._replace(overridden_one_off=schedule)
    return job._replace(code_due_ms=due_ms, code_schedule=schedule)


jobs = stored_jobs | code_jobs()


def read(data):
    with read_export(io.BufferedReader(io.BytesIO(data))) as export:
        return list(export.read_items()), export.digest


def containers(value):
    if isinstance(value, dict | list) and value:
        yield value
        for item in value.values() if isinstance(value, dict) else value:
            yield from containers(item)


@pytest.mark.slow
@seed(1)
@given(jobs | st.builds(HandlerItem, names, pauses))
def test_item_survives_a_round_trip(item):
    line = encode_line(item)
    assert line.isascii()
    assert line.isprintable()
    assert decode_line(line) == item


@pytest.mark.slow
@seed(2)
@given(jobs, values, st.data())
def test_any_changed_value_is_refused_or_can_be_written_again(job, value, data):
    document = json.loads(encode_line(job))
    container = data.draw(st.sampled_from(list(containers(document))))
    container[data.draw(st.sampled_from(list(container) if isinstance(container, dict) else [0]))] = value
    try:
        item = decode_line(json.dumps(document))
    except ConfigurationError:
        return
    assert decode_line(encode_line(item)) == item


@pytest.mark.slow
@seed(3)
@given(st.integers(0, len(FILE)), st.integers(0, 5), st.binary(max_size=5), st.sampled_from(["utf-8", "utf-16"]))
def test_damaged_file_is_refused_or_has_its_job(position, removed, inserted, encoding):
    data = FILE.encode(encoding)
    try:
        items, _ = read(data[:position] + inserted + data[position + removed :])
    except InvalidExportError:
        return
    assert len(items) == 1


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32"])
@pytest.mark.parametrize("ending", ["\n", "\r\n", "\r", " \t\n\n"])
def test_file_means_the_same_however_it_is_saved(encoding, ending):
    assert read(FILE.replace("\n", ending).rstrip().encode(encoding)) == read(FILE.encode())


def test_files_can_be_joined_and_filtered():
    assert len(read(FILE.encode("utf-8-sig") * 2)[0]) == 2
    assert read(json.dumps(JOB).encode())[0] == read(FILE.encode())[0]


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"kwarg": {}}, "Unknown field 'kwarg'. Did you mean 'kwargs'?"),
        ({"handler": None}, "The field 'handler' is missing."),
        ({"name": 7}, "name must be a string, got an integer."),
        ({"due": "2040-01-01 09:00"}, "due must be a time with an offset"),
        ({"due": None}, 'needs either "due"'),
        ({"schedule": "cron '0 6 * * *' Mars/Base"}, "Mars/Base"),
        ({"options": {"lease": -1}}, "lease"),
        ({"kwargs": {"password": "hunter2", "x": float("nan")}}, "NaN is not a JSON value."),
        ({"pause": {"since": "2026-01-01T00:00:00Z"}}, "The field 'pause.actor' is missing."),
        ({"type": "header", "format": 2}, "Upgrade leaselib."),
        *(({"type": "header", "format": value}, 'Change it to "format": 1.') for value in ("1", 0, None, [2])),
        ({"reruns": [{"slot": TIME}] * 5000}, "reruns has 5,000 entries, but a job can have 50."),
        ({"lost": [LOST] * 5000}, "lost has 5,000 entries"),
        ({"lost": [LOST | {"first": JOB["due"]}]}, '"last" before "first"'),
        ({"lost": [LOST | {"reason": "bored"}]}, "lost[0].reason must be one of "),
        ({"lost": [LOST | {"count": 0}]}, "lost[0].count must be from 1 to "),
        ({"expires": TIME}, 'cannot have "expires"'),
        ({"runs": [{"slot": TIME, "status": "success", "result": "x" * 100_000}]}, "result must be JSON of at most"),
    ],
)
def test_bad_line_is_reported_with_its_number(changes, message):
    with pytest.raises(InvalidExportError) as raised:
        read(f"{FILE}\n{json.dumps(JOB | changes)}".encode())
    (problem,) = raised.value.problems
    assert problem.startswith("Line 5: ")
    assert message in problem
    assert "hunter2" not in problem


@pytest.mark.parametrize(
    ("data", "message"),
    [
        (b" \n", "is empty"),
        (FILE.encode("cp1252"), "Line 2: Invalid character .* UTF-8"),
        (FILE.replace(END, "").encode(), "Line 1: .* cut off"),
        ((FILE.replace(END, "") + FILE).encode(), "Line 1: .* cut off"),
        (gzip.compress(FILE.encode()), "Line 1: Invalid character"),
        (f"# A comment\n{FILE}".encode(), "Line 1: Invalid JSON"),
        (json.dumps(JOB, indent=2).encode(), "Line 1: .*jq -c"),
        (json.dumps([JOB]).encode(), "Line 1: .*got an array"),
        (b"7", "Line 1: A line must be a JSON object, got an integer"),
        (b'{"type": "end", "type": "end"}', "appears twice"),
        (b'{"a":' * 100_000, "Line 1: "),
        (b"x\n" * 1000, f"Line {MAX_REPORTED_LINES}: [^:]*:[^:]*not checked"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_bad_file_is_refused_with_its_cause(data, message):
    with pytest.raises(InvalidExportError, match=message):
        read(data)


def test_bad_end_line_is_not_also_reported_as_a_missing_one():
    with pytest.raises(InvalidExportError) as raised:
        read(FILE.replace(END, END[:-1]).encode())
    (problem,) = raised.value.problems
    assert problem.startswith("Line 3: ")


@pytest.mark.parametrize("line", ["x" * 200, " " * 200 + END], ids=["text", "padding"])
def test_overlong_line_is_reported_once_and_ends_the_check(monkeypatch, line):
    monkeypatch.setattr(reading, "MAX_LINE_LENGTH", 100)
    with pytest.raises(InvalidExportError) as raised:
        read(line.encode())
    problem, ending = raised.value.problems
    assert problem.startswith("Line 1: The line is longer than 100 characters.")
    assert ending == "The later lines were not checked."


def test_long_texts_are_cut_as_usual():
    text = "a\n" * 500_000
    action = {"since": TIME, "actor": "ann", "reason": text}
    runs = [{"slot": TIME, "status": "failed", "error": text}]
    job = decode_line(json.dumps(JOB | {"pause": action, "own_pause": action, "override": action, "runs": runs}))
    handler = decode_line(json.dumps({"type": "handler", "name": "remind", "pause": action}))
    reasons = {one.reason for one in (job.pause, job.own_pause, job.override, handler.pause)}
    assert reasons == {"a " * (MAX_REASON_LENGTH // 2)}
    assert len(job.runs[0].error) <= 4096


@pytest.mark.slow
def test_memory_does_not_grow_with_the_file():
    line = json.dumps(JOB | {"kwargs": {"text": "x" * 10_000}}).encode() + b"\n"
    source = io.BufferedReader(io.BytesIO(line * 200))
    read(line)
    tracemalloc.start()
    try:
        with read_export(source) as export:
            assert sum(1 for _ in export.read_items()) == 200
        assert tracemalloc.get_traced_memory()[1] < 50 * len(line)
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize("key", ["retention", "since"])
def test_job_with_an_incomplete_record_is_left_out_and_the_export_has_no_end(key):
    store = MemoryStore()
    store.put_job("job", "send", Every(60))
    store.send_request(UpdateJobMetadata.of("job", {key: None}))
    assert [type(line) for line in export_lines(store._bind(1), ExportResult())] == [Header]


@pytest.mark.parametrize(
    ("status", "error", "result_error"),
    [("success", None, "It is too large."), ("failed", "The result was not stored. It is too large.", None)],
)
def test_only_a_success_has_an_error_of_its_result(status, error, result_error):
    run = RunItem(0, status, error, result_error=result_error)
    assert decode_line(encode_line(JobItem("report", runs=(run,)))).runs == (run,)


def test_stored_job_keeps_the_time_until_which_its_work_is_done():
    job = decode_line(json.dumps(JOB))._replace(done_until_ms=60_000)
    assert decode_line(encode_line(job)) == job
