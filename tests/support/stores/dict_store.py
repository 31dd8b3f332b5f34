"""A custom store as the manual describes it: public imports only, and `scan_jobs` in place of indexes."""

import secrets
import threading
from bisect import bisect_left, bisect_right, insort
from collections import Counter, defaultdict
from itertools import islice

from leaselib.stores.protocol import ClaimSnapshot, JobRecord, JobState, Store, execute_request, rules, scan_jobs


class DictStore(Store):
    def __init__(self, namespace, clock):
        super().__init__(namespace)
        self._connection = DictConnection(DictTable(epoch=f"{clock.wall_ms()}-{secrets.token_hex(16)}"), clock)

    def _open_connection(self):
        return self._connection


class DictConnection:
    def __init__(self, table, clock):
        self._table = table
        self._clock = clock
        self._lock = threading.Lock()

    def execute(self, requests, timeout):
        with self._lock:
            self._table.now_ms = self._clock.wall_ms()
            return [execute_request(self._table, request) for request in requests]

    def close(self):
        pass


class DictTable:
    def __init__(self, epoch):
        self.epoch = epoch
        self.now_ms = 0
        self._jobs = {}
        self._runs = defaultdict(dict)
        self._slots = defaultdict(list)  # In ascending order.
        self._running_slots = defaultdict(set)
        self._entries = defaultdict(dict)

    def _newest_first(self, job):
        return (self._runs[job][slot_ms] for slot_ms in reversed(self._slots[job]))

    def _unfinished(self, job):
        return tuple(self._runs[job][slot_ms] for slot_ms in sorted(self._running_slots[job]))

    def load_claim(self, request):
        job = self.load_job(request.job)
        slots = self._slots[request.job]
        others = tuple(run for run in self._unfinished(request.job) if run.slot_ms != request.slot_ms)
        horizon_index = bisect_right(slots, rules.horizon_ms(self.now_ms))
        old_slots = islice(slots, bisect_left(slots, rules.trim_before_ms(request, self.now_ms)))
        ended_slots = (slot_ms for slot_ms in old_slots if slot_ms not in self._running_slots[request.job])
        trimmable = tuple(islice(ended_slots, rules.trim_limit(request, job)))
        successes = (run.slot_ms for run in self._newest_first(request.job) if rules.is_original_success(run))
        return ClaimSnapshot(
            job=job,
            run=self.get_run(request.job, request.slot_ms),
            running=others[: rules.MAX_RUNNING + 1],
            newest_ms=slots[horizon_index - 1] if horizon_index else None,
            trimmable=trimmable,
            last_success_ms=next(successes, None) if trimmable else None,
        )

    def load_job(self, job):
        return self._jobs.get(job, JobRecord())

    loaded_job = load_job

    def put_job(self, job, record):
        self._jobs[job] = record

    def delete_job(self, job):
        self._jobs.pop(job, None)

    def list_jobs(self):
        return sorted(job for job in self._jobs if rules.is_listed(self._jobs[job], bool(self._runs[job]), self.now_ms))

    def find_jobs(self, request):
        return scan_jobs(self, request)

    def job_state(self, job, counted):
        recent = self.list_runs(job, counted)
        counts = Counter(run.status for run in recent)
        return JobState(job, self._unfinished(job), self.load_job(job).metadata, recent[0] if recent else None, counts)

    def get_run(self, job, slot_ms):
        return self._runs[job].get(slot_ms)

    def put_run(self, record):
        if record.slot_ms not in self._runs[record.job]:
            insort(self._slots[record.job], record.slot_ms)
        self._runs[record.job][record.slot_ms] = record
        if record.status == "running":
            self._running_slots[record.job].add(record.slot_ms)
        else:
            self._running_slots[record.job].discard(record.slot_ms)

    def delete_runs(self, job, slots):
        for slot_ms in slots:
            del self._runs[job][slot_ms]
            self._slots[job].remove(slot_ms)
            self._running_slots[job].discard(slot_ms)

    def list_runs(self, job, limit):
        return list(islice(self._newest_first(job), limit))

    def list_slots(self, job, *, ended_only):
        return tuple(
            slot_ms for slot_ms in self._slots[job] if not ended_only or slot_ms not in self._running_slots[job]
        )

    def scan_expired(self, since_ms):
        running = [run for job in self._jobs for run in self._unfinished(job)]
        return len(running), tuple(run for run in running if since_ms <= run.lease_end_ms <= self.now_ms)

    def put_entry(self, kind, name, text, keep):
        entries = self._entries[kind]
        previous = entries.pop(name, None)
        if text is None and previous is not None:
            _, _, text = previous
        if text:
            entries[name] = (name, self.now_ms, text)
        for old_name, at_ms, _ in self.list_entries(kind, 0)[:-keep] if keep else ():
            if at_ms < self.now_ms - rules.MIN_ENTRY_AGE_MS:
                del entries[old_name]
        return previous is not None

    def list_entries(self, kind, since_ms):
        return sorted((entry for entry in self._entries[kind].values() if entry[1] >= since_ms), key=lambda e: e[1:])

    def touch(self):
        pass
