"""The store, the network and the journal of a day. The journal gets what each write did, read in the stored format."""

import json
import threading
import time
from collections import Counter
from contextlib import closing, contextmanager
from datetime import UTC, datetime
from random import Random

from tests.search.workdays.plan import FULL_HISTORY, LEASE_MS, MAX_LAG_MS
from tests.support.clocks.virtual_stores import REAL_TIMEOUT_S, SharedStore
from tests.support.clocks.virtual_threads import KERNEL, START_S

START_MS = START_S * 1_000
MAX_WAIT_MS = 300_000
GLOBAL_PAUSE_ENTRY = "(all jobs)"
RECORD_WRITES = ("ClaimRequest", "UpdateJobMetadata", "DeleteExpiredJob", "Purge")
"""The requests that can change what a `record` entry shows."""
RUN_DELETIONS = ("ClaimRequest", "DeleteExpiredJob", "Purge")


def now_ms():
    return time.time_ns() // 1_000_000 - START_MS


def to_ms(instant):
    return None if instant is None else round(instant.timestamp() * 1_000) - START_MS


def from_ms(time_ms):
    return datetime.fromtimestamp((START_MS + time_ms) / 1_000, UTC)


def _time_of_one_off(text):
    return datetime.fromisoformat(text.removeprefix("at "))


def sleep_ms(duration_ms):
    time.sleep(max(0, duration_ms) / 1_000)


def wait_until(condition, interval_ms=700):
    """Wait for a limited time. The checks report whatever is then left undone."""
    deadline_ms = now_ms() + MAX_WAIT_MS
    while not condition() and now_ms() < deadline_ms:
        sleep_ms(interval_ms)


def options_of(definition):
    options = {"overlap": "allow"} if definition.may_overlap else {}
    if definition.limit_ms is not None:
        options |= dict.fromkeys(("max_late", "catch_up"), definition.limit_ms / 1_000)
    if definition.max_runtime_ms is not None:
        options["max_runtime"] = definition.max_runtime_ms / 1_000
    if definition.max_attempts is not None:
        options["max_attempts"] = definition.max_attempts
    return options


class World:
    """What the instances and clients share.

    Attributes:
        faults: How many faults of each kind affect the network. During an `outage` no request reaches the store, and
            during a `rejection` each gets a permanent error. The others affect half of the batches: `lose_responses`,
            `duplicate`, and `hold`, which delivers a batch after its sender has given up.
        records: The latest `record` entry of each job.
        attempts: The `attempt` entry of each token that has won. Its `leases` are the periods of a live lease.
        definitions: For a sender, the `Definition` fields and the edition of the job that it stored last, or None if it
            has deleted the job.
        broken_jobs: The jobs whose handlers fail.
        fixed_jobs: The jobs whose handlers no longer fail at random.
        hangs_ms: For a job, how long its next call ignores every signal.
        on_win: For a job, a function to call when its next claim has won, before the response is sent.
        is_evening: Whether the final repairs have begun. From then on, every handler succeeds quickly.
    """

    lease_ms = LEASE_MS

    def __init__(self, plan, store_arguments):
        self.plan = plan
        self.journal = []
        self.faults = Counter()
        self.batch_jobs = set()
        self.definitions = {}
        self.last_activity_ms = 0
        self.shared = SharedStore(*store_arguments)
        self.records = {}
        self.attempts = {}
        self.broken_jobs = set()
        self.fixed_jobs = set()
        self.hangs_ms = {}
        self.on_win = {}
        self.is_evening = False
        self._store_arguments = store_arguments
        self._schedules = {}
        self._runs = {}

    def log(self, kind, **fields):
        entry = {"kind": kind, "at_ms": now_ms(), **fields}
        self.journal.append(entry)
        return entry

    def calls(self):
        return [entry for entry in self.journal if entry["kind"] == "call"]

    def schedule_of(self, definition):
        """Return a definition's schedule, and remember the text by which the store knows it."""
        from leaselib import At, Every

        start = from_ms(definition.start_ms)
        if definition.interval_ms:
            schedule = Every(definition.interval_ms / 1_000, start=start if definition.start_ms else None)
        else:
            schedule = At(start)
        self._schedules[schedule.describe()] = [definition.interval_ms, definition.start_ms]
        return schedule

    def connect(self, name, latency_s, is_cut_off=lambda: False):
        """Return a store whose requests cross the network."""
        rng = Random(f"{self.plan.seed}-{name}")

        def is_reachable():
            return not (self.faults["outage"] or is_cut_off())

        def is_hit_by(fault):
            return self.faults[fault] and rng.random() < 1 / 2

        def deliver(requests, execute):
            if self.plan.history_size < FULL_HISTORY:  # These requests may delete runs that the checks need.
                self._observe_runs({one.job for one in requests if type(one).__name__ in RUN_DELETIONS})
            return [response for part in _split(requests) for response in self._observe(name, part, execute(part))]

        def deliver_late(requests):
            sleep_ms(rng.uniform(0, rng.choice((1_000, MAX_LAG_MS))))
            with closing(self.shared.connect(deliver)) as store:  # The sender may have closed its connection.
                store.send_batch(requests)

        def transmit(requests, execute):
            from leaselib import StoreError

            if is_reachable() and self.faults["rejection"]:
                time.sleep(rng.uniform(0, latency_s))
                return [StoreError("The store rejected the password.") for _ in requests]
            is_held = is_hit_by("hold")
            if is_reachable() and (is_held or is_hit_by("duplicate")):
                threading.Thread(target=deliver_late, args=(requests,)).start()
            if is_reachable() and not is_held:
                time.sleep(rng.uniform(0, latency_s / 2))
                responses = deliver(requests, execute)
                time.sleep(rng.uniform(0, latency_s / 2))
                if is_reachable() and not is_hit_by("lose_responses"):
                    return responses
            return [StoreError("The store is unreachable.", transient=True) for _ in requests]

        return self.shared.connect(transmit)

    @contextmanager
    def switching_stores(self):
        """Replace the store with an empty one of its kind, and yield both. What the block imports is one write."""
        self._observe_runs(self.records)
        old = self.shared
        url, *others = self._store_arguments or [None]
        self.shared = SharedStore(url and f"{url}-new", *others)  # A URL ends with its file or namespace.
        yield [shared.connect(lambda requests, execute: execute(requests)) for shared in (old, self.shared)]
        self._observe_records({job: {"sender": "import", "request": "import"} for job in self.records})

    def _observe(self, sender, requests, responses):
        writers = {}
        for request, response in zip(requests, responses, strict=True):
            kind = type(request).__name__
            if isinstance(response, Exception):
                self.log("error", text=f"The store failed a {kind} of {sender}: {response}")
                continue
            if kind in RECORD_WRITES:
                writers[request.job] = {"sender": sender, "request": kind}
            if kind == "ClaimRequest":
                self._observe_claim(sender, request, response)
                writers[request.job]["claimed_under"] = self._schedules.get(request.schedule)
            elif kind == "PreviewClaims":
                self._observe_preview(sender, request, response)
            elif kind == "Heartbeat" and response:
                _extend_lease(self.attempts[request.token], request.lease_ms)
            elif kind in ("Finish", "Release") and response and not self.attempts[request.token]["status"]:
                _extend_lease(self.attempts[request.token], 0)
                self.attempts[request.token]["status"] = getattr(request, "status", "released")
            elif kind == "UpdateJobMetadata" and response:
                self._observe_update(sender, request)
            elif kind == "PutEntry" and request.kind == "handler-pauses":
                self._observe_pause_entry(request.name, request.text)
        if writers:
            self._observe_records(writers)
        return responses

    def _observe_pause_entry(self, name, text):
        """Log a handler's pause, or the global pause, which extends a pause of all jobs to jobs created later.

        A resume of one job or handler exempts it. Log that as a global pause that has ended for only those jobs.
        """
        if name == GLOBAL_PAUSE_ENTRY:
            self.log("global_pause", pause=_times(json.loads(text)[:2]), only_job=None, only_handler=None)
        elif not name.startswith(GLOBAL_PAUSE_ENTRY):
            self.log("handler_pause", handler=name, pause=_times(json.loads(text)[:2]))
        elif text and name != f"{GLOBAL_PAUSE_ENTRY} unfinished":
            # This skips the mark, which pauses nothing, and an empty text, which deletes an exemption.
            exemption = json.loads(text)
            ended = _times([exemption["at_ms"]] * 2)
            self.log("global_pause", pause=ended, only_job=exemption["job"], only_handler=exemption["handler"])

    def _observe_preview(self, sender, request, outcomes):
        for (job, slot_ms), outcome in zip(request.slots, outcomes, strict=True):
            if outcome == "running":
                self.log("previewed_run", instance=sender, job=job, slot_ms=slot_ms - START_MS)

    def _observe_update(self, sender, request):
        for key, value in json.loads(request.changes).items():
            if key.startswith("request:") and value:
                self.log("request", job=request.job, sender=sender, id=key.removeprefix("request:"))
            elif key == "stored" and value:
                self.log("definition", job=request.job, sender=sender)
                stored = json.loads(value)
                if stored["schedule"] not in self._schedules:  # `run_now` has chosen the time of a one-off.
                    self._schedules[stored["schedule"]] = [0, to_ms(_time_of_one_off(stored["schedule"]))]
                self.definitions[sender] = *self._schedules[stored["schedule"]], stored["kwargs"].get("edition")
            elif key == "stored":
                self.definitions[sender] = None

    def _observe_claim(self, sender, request, response):
        run = {"job": request.job, "slot_ms": request.slot_ms - START_MS}
        claim = {"reason": request.reason, "request_id": request.request_id, "outcome": response.outcome}
        self.log("claim", instance=sender, **run, **claim)
        if response.outcome == "won":
            if request.token not in self.attempts:
                run |= {"token": request.token, "rerun_of_ms": to_ms(response.record.to_run().rerun_of)}
                self.attempts[request.token] = self.log("attempt", status=None, leases=[], **run)
            _extend_lease(self.attempts[request.token], self.lease_ms)
            if callback := self.on_win.pop(request.job, None):
                callback()

    def _observe_records(self, writers):
        with KERNEL.without_delays():
            states = self.shared.store.job_states(list(writers), 0, timeout=REAL_TIMEOUT_S)
        for job, writer in writers.items():
            record = self._read_record(states[job].metadata)
            if not record.items() <= self.records.get(job, {}).items():
                self.records[job] = self.log("record", job=job, **record, **{"claimed_under": None, **writer})

    def _read_record(self, metadata):
        """Return the fields of a `record` entry. A schedule is given by the first two fields of its `Definition`."""
        text = _schedule_in_force(metadata)
        skipped = metadata.get("skipped")
        return {
            "schedule": text and self._schedules[text],
            "due_ms": _times([metadata.get("due")])[0],
            "lost": [
                [*_times(entry[:2]), entry[2], self._schedules[entry[4]] if entry[4:] else None]
                for entry in metadata.get("lost", [])
            ],
            "skipped": skipped and [skipped[0] - START_MS, *skipped[1:]],
            "pause": _times(metadata["paused"][:2]) if "paused" in metadata else None,
            "own_pause": _times(own[:2]) if (own := _own_pause(metadata)) else None,
            "is_hidden": "removed" in metadata or None,
            "reported_ms": _times([metadata.get("reported")])[0],
        }

    def cancelled_work_ms(self, job):
        """Return the slots whose last try was cancelled."""
        self._observe_runs([job])
        runs = [run for (name, _), run in sorted(self._runs.items()) if name == job]
        last_tries = {to_ms(run.rerun_of or run.slot): run for run in runs}
        return [slot_ms for slot_ms, run in last_tries.items() if (run.error or "").startswith("cancelled by ")]

    def log_runs(self):
        self.shared.set_server_clock()
        self._observe_records({job: {"sender": "end", "request": None} for job in self.records})
        self._observe_runs({attempt["job"] for attempt in self.attempts.values()})
        for run in self._runs.values():
            self.log(
                "run",
                job=run.job,
                slot_ms=to_ms(run.slot),
                status=run.status,
                error=run.error,
                attempts=[[to_ms(attempt.started_at), to_ms(attempt.ended_at)] for attempt in run.attempts],
                lease_end_ms=to_ms(run.lease_end),
                ended_ms=to_ms(run.ended_at),
            )

    def _observe_runs(self, jobs):
        """Remember each run as it ended, because its imported copy has other times."""
        for job in sorted(jobs):
            with KERNEL.without_delays():
                runs = self.shared.store.runs(job, FULL_HISTORY, timeout=REAL_TIMEOUT_S)
            for run in runs:
                if self._runs.setdefault((job, run.slot), run).status == "running":
                    self._runs[job, run.slot] = run


def _extend_lease(attempt, lease_ms):
    """Let an attempt's lease end this long from now. Renewing an expired lease does not close the gap."""
    leases = attempt["leases"]
    attempt["ended_ms"] = now_ms() + lease_ms
    if leases and now_ms() <= leases[-1][1]:
        leases[-1][1] = attempt["ended_ms"]
    elif lease_ms:
        leases.append([now_ms(), attempt["ended_ms"]])


def _split(requests):
    """Yield the parts of a batch in which no record is written twice, so that each write can be observed."""
    part, jobs = [], set()
    for request in requests:
        if type(request).__name__ in RECORD_WRITES:
            if request.job in jobs:
                yield part
                part, jobs = [], set()
            jobs.add(request.job)
        part.append(request)
    yield part


def _times(store_times_ms):
    return [None if time_ms is None else time_ms - START_MS for time_ms in store_times_ms]


def _own_pause(metadata):
    """Return the job's own last pause. While a pause of all jobs is in its place, `bulk_pause` has it."""
    pause, (bulk_since_ms, *replaced) = metadata.get("paused"), metadata.get("bulk_pause", [None])
    return replaced if pause and pause[1] == bulk_since_ms else pause


def _schedule_in_force(metadata):
    """Return the text of the stored definition's schedule, the override, or the schedule that was registered last."""
    imported = metadata.get("imported_schedule")
    if "since" not in metadata and not imported:
        return None
    if "version" in metadata:
        return json.loads(metadata["stored"])["schedule"]
    if override := metadata.get("schedule", [None])[0]:
        return override
    registrations = [value for key, value in metadata.items() if key.startswith("registered:") and value[0]]
    newest = max(registrations, key=lambda registration: registration[2], default=None)
    return json.loads(newest[0])["schedule"] if newest else imported
