"""A custom store as the manual describes it: public imports only, and `scan_jobs` in place of indexes."""

import secrets
import threading
from collections import Counter, defaultdict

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
        self._entries = defaultdict(dict)

    def _oldest_first(self, job):
        return [run for _, run in sorted(self._runs[job].items())]

    def _unfinished(self, job):
        return tuple(run for run in self._oldest_first(job) if run.status == "running")

    def load_claim(self, request):
        job = self.load_job(request.job)
        runs = self._oldest_first(request.job)
        others = tuple(run for run in self._unfinished(request.job) if run.slot_ms != request.slot_ms)
        horizon_ms = rules.horizon_ms(self.now_ms)
        before_ms = rules.trim_before_ms(request, self.now_ms)
        old_slots = tuple(slot_ms for slot_ms in self.list_slots(request.job, ended_only=True) if slot_ms < before_ms)
        return ClaimSnapshot(
            job=job,
            run=self.get_run(request.job, request.slot_ms),
            running=others[: rules.MAX_RUNNING + 1],
            newest_ms=max((run.slot_ms for run in runs if run.slot_ms <= horizon_ms), default=None),
            trimmable=old_slots[: rules.trim_limit(request, job)],
            last_success_ms=max((run.slot_ms for run in runs if rules.is_original_success(run)), default=None),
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
        self._runs[record.job][record.slot_ms] = record

    def delete_runs(self, job, slots):
        for slot_ms in slots:
            del self._runs[job][slot_ms]

    def list_runs(self, job, limit):
        return self._oldest_first(job)[::-1][:limit]

    def list_slots(self, job, *, ended_only):
        return tuple(run.slot_ms for run in self._oldest_first(job) if not ended_only or run.status != "running")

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
