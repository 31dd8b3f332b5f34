"""The actions of programs that define stored jobs, and of operators. Each call has a `client` entry in the journal."""

import itertools
import tempfile
import threading
from contextlib import closing
from dataclasses import asdict, replace
from random import Random

from tests.search.workdays.census import take_census
from tests.search.workdays.plan import RECORDING_MS, REQUEST_WAIT_MS, Definition
from tests.search.workdays.world import MAX_WAIT_MS, from_ms, now_ms, options_of, sleep_ms, to_ms, wait_until

LATENCY_S = 0.3
"""Clients are slow, so that runs often start between an edit's read and its write."""
BATCH_LATENCY_S = 0.02
SHORT_RETENTION_S = 20
USAGE_ERROR = 2


class Clients:
    """One method per kind of action."""

    def __init__(self, world):
        self._world = world
        self._numbers = itertools.count(1)
        self._editions = {}
        self._calls = []

    def _call(self, method, function, *, repeats=True, latency_s=LATENCY_S, job=None, **fields):
        """Call a function with a store of its own, and return the call's journal entry.

        With `repeats`, try again until the store responds.
        """
        from leaselib import ConfigurationError, StoreError

        name = f"client-{next(self._numbers)}"
        call = self._world.log("client", name=name, method=method, job=job, ended_ms=None, error=None, **fields)
        self._calls.append(call)
        with closing(self._world.connect(name, latency_s)) as store:
            while call["ended_ms"] is None:
                try:
                    result = function(store)
                    call.update(ended_ms=now_ms(), started_slot_ms=to_ms(getattr(result, "slot", None)))
                except (ConfigurationError, StoreError) as error:
                    if repeats and isinstance(error, StoreError):
                        sleep_ms(5_000)
                    else:
                        call.update(ended_ms=now_ms(), error=str(error), refusal=getattr(error, "outcome", None))
        return call

    def command(self, *arguments, job=None):
        self._call("command", lambda store: self._run_command(store, *arguments), job=job, arguments=arguments)

    def _run_command(self, store, command, *arguments):
        """Return a command's exit code. A command that is refused tests nothing, so a usage error fails the day."""
        from leaselib.cli import run_command

        url = "sqlite:///unused.db"
        try:
            code = run_command([command, url, *arguments], url, store)
        except SystemExit as error:
            code = error.code
        if code == USAGE_ERROR and not has_partial_repairs():  # The earliest releases lack some of the commands.
            self._world.log("error", text=f"`{command} {' '.join(arguments)}` ended with a usage error.")
        return code

    def export_and_import(self):
        """Move the jobs once no client is at work. That takes no virtual time."""
        while any(call["ended_ms"] is None for call in self._calls):
            sleep_ms(500)
        with tempfile.TemporaryDirectory() as folder, self._world.switching_stores() as (old, new):
            file = f"{folder}/jobs.jsonl"
            codes = [self._run_command(old, "export", "--output", file), self._run_command(new, "import", file)]
        if any(codes):
            self._world.log("error", text=f"The export and the import exited with {codes}.")

    # Definitions

    def put_job(self, action):
        self._put(action.job, _starting_now(action.definition))

    def put_expiring_job(self, action):
        self._put(action.job, _starting_now(action.definition), retention=SHORT_RETENTION_S)

    def racing_puts(self, action):
        """Put a job while another client puts it too. Their times differ, because each time runs only once."""
        interval_ms = Random(action.at_ms).choice((action.definition.interval_ms, 0, 10_000))
        start_ms = 0 if interval_ms else action.definition.start_ms + 100
        definition = _starting_now(replace(action.definition, interval_ms=interval_ms, start_ms=start_ms, work_ms=50))
        rival = threading.Thread(target=self._put, args=(action.job, definition))
        rival.start()
        self.put_job(action)
        rival.join()

    def put_batch(self, action):
        definition = _starting_now(action.definition)
        for number in range(action.count):
            self._world.batch_jobs.add(f"{action.job}{number}")
            self._put(f"{action.job}{number}", definition, BATCH_LATENCY_S)

    def _put(self, job, definition, latency_s=LATENCY_S, **options):
        edition = next(self._numbers)
        self._editions[job] = edition, definition
        arguments = (job, job.partition(":")[0], self._world.schedule_of(definition))
        options |= {"kwargs": {"work_ms": definition.work_ms, "edition": edition}, **options_of(definition)}
        fields = {"job": job, "definition": asdict(definition), "edition": edition}
        self._call("put_job", lambda store: store.put_job(*arguments, **options), latency_s=latency_s, **fields)

    def delete_job(self, action):
        self._editions.pop(action.job, None)
        self._call("delete_job", lambda store: store.delete_job(action.job), job=action.job)

    def reschedule(self, action):
        """Give a recurring stored job another interval, or override the schedule of a job in code for a while."""
        job = action.job
        schedule = self._world.schedule_of(action.definition)
        if ":" not in job:
            interval_ms = action.definition.interval_ms
            self._call("override", lambda store: store.reschedule(job, schedule), job=job, interval_ms=interval_ms)
            sleep_ms(action.duration_ms)
            self._call("override", lambda store: store.reschedule(job, None), job=job, interval_ms=None)
        elif job in self._editions:
            edition, old = self._editions[job]
            fields = {"definition": asdict(replace(old, interval_ms=action.definition.interval_ms)), "edition": edition}
            self._call("reschedule", lambda store: store.reschedule(job, schedule), job=job, **fields)

    # Pauses

    def pause(self, action):
        """Pause a job, or all jobs."""
        self._call("pause", lambda store: store.pause(action.job), job=action.job, until_ms=None)
        sleep_ms(action.duration_ms)
        self._resume(action.job)

    def pause_with_bulk_resume(self, action):
        """Pause a job, and resume all jobs. Since 2.0, the job stays paused, so later resume it by name too."""
        self._call("pause", lambda store: store.pause(action.job), job=action.job, until_ms=None)
        if is_before_2_0():
            sleep_ms(action.duration_ms)
            self._resume(None)
        else:
            for job in (None, action.job):
                sleep_ms(action.duration_ms // 2)
                self._resume(job)

    def _resume(self, job):
        ends_named_pause = job is not None or is_before_2_0()
        self._call("resume", lambda store: store.resume(job), job=job, ends_named_pause=ends_named_pause)

    def timed_pause(self, action):
        until_ms = now_ms() + action.duration_ms
        until = from_ms(until_ms)
        self._call("pause", lambda store: store.pause(action.job, until=until), job=action.job, until_ms=until_ms)
        sleep_ms(until_ms - now_ms())

    def pause_handler(self, action):
        handler = action.job.partition(":")[0]
        self._call("pause_handler", lambda store: store.pause(handler=handler))
        sleep_ms(action.duration_ms)
        self._call("resume_handler", lambda store: store.resume(handler=handler))

    def timed_pause_of_handler(self, action):
        handler, until_ms = action.job.partition(":")[0], now_ms() + action.duration_ms
        self._call("pause_handler", lambda store: store.pause(handler=handler, until=from_ms(until_ms)))
        sleep_ms(until_ms - now_ms())

    # Runs and lost slots

    def run_now(self, action):
        wait = REQUEST_WAIT_MS / 1_000
        job = action.job
        call = self._call("run", lambda store: store.run_now(job, wait=wait), repeats=False, job=job, slot_ms=None)
        self._note_edit(call)

    def _note_edit(self, call):
        """Let a call count as an edit if it has moved or deleted a waiting one-off, as `run_now` and `cancel` do."""
        if call["name"] not in self._world.definitions:
            return
        stored = self._world.definitions[call["name"]]
        if stored is None:
            call.update(method="delete_job", error=None)
            return
        _, start_ms, edition = stored
        put = next(one for one in self._calls if one["method"] == "put_job" and one["edition"] == edition)
        call.update(
            method="reschedule", error=None, edition=edition, definition=put["definition"] | {"start_ms": start_ms}
        )

    def rerun(self, action):
        """Rerun a lost slot or any other past one, whatever became of it."""
        slots_ms = self._lost_slots_ms(action.job) + self._past_slots_ms(action.job)[-3:]
        if slots_ms:
            self.rerun_by_name(action.job, Random(action.at_ms).choice(slots_ms))

    def rerun_by_name(self, job, slot_ms):
        """Return why the rerun was refused, or None."""
        slot, wait = from_ms(slot_ms), REQUEST_WAIT_MS / 1_000
        call = self._call(
            "run", lambda store: store.rerun(job, slot, wait=wait), repeats=False, job=job, slot_ms=slot_ms
        )
        return call.get("refusal")

    def racing_reruns(self, action):
        """Let two operators ask for the same slot."""
        rival = threading.Thread(target=self.rerun, args=(action,))
        rival.start()
        self.rerun(action)
        rival.join()

    def rerun_latest(self, action):
        """Leave the choice of the slot to leaselib."""
        job, wait = action.job, REQUEST_WAIT_MS / 1_000
        self._call("rerun_latest", lambda store: store.rerun(job, wait=wait), repeats=False, job=job)

    def rerun_lost(self, action):
        self._repair_part(action, "--lost", "--yes")

    def rerun_failed(self, action):
        self._repair_part(action, "--failed")

    def rerun_all_failures(self, action):
        self._repair_part(action, "--all-failures")

    def _repair_part(self, action, *flags):
        """Queue a part of a job's missing work if the release under test can, and otherwise all of it."""
        if has_partial_repairs():
            self.command("rerun", action.job, *flags, job=action.job)
        else:
            self.detached_repair(action)

    def repair(self, action, *flags):
        """Repair one job, or all jobs."""
        self.command("rerun", *filter(None, [action.job]), "--missing", "--yes", *flags, job=action.job)

    def detached_repair(self, action):
        self.repair(action, "--detach")

    def complete_repair(self, action):
        """Fix a job and repair it once. Log what the operator saw before, and how the command ended."""
        world, job = self._world, action.job
        world.fixed_jobs.add(job)
        census = take_census(world)[job]
        arguments = ("rerun", job, "--missing", "--yes")

        def repair(store):
            exit_code = self._run_command(store, *arguments)
            world.log("complete_repair", job=job, census_ms=census["at_ms"], exit_code=exit_code)

        self._call("command", repair, job=job, arguments=arguments)

    def repeat_repair(self, action):
        """Fix a job and repair it several times. Count its missing slots whenever no rerun or failure is pending."""
        world, job = self._world, action.job
        world.fixed_jobs.add(job)
        earlier = world.calls()
        wait_until(lambda: all(call["ended_ms"] for call in earlier if call["job"] == job))
        for number in range(action.count + 1):
            if number:
                self.repair(action, *["--detach"] * (number % 2))
            sleep_ms(RECORDING_MS)
            if not self._is_rerunning(job):
                world.log("repair_round", job=job)

    def _is_rerunning(self, job):
        """Wait for a job's reruns, and return whether some are still pending."""
        for _ in range(MAX_WAIT_MS // RECORDING_MS):
            census = take_census(self._world)[job]
            reruns = (one for one in self._world.calls() if one["job"] == job and one["seen_slot_ms"] != one["slot_ms"])
            if not census["queued_ms"] and all(
                (one["ended_ms"] or now_ms()) < now_ms() - RECORDING_MS for one in reruns
            ):
                return False
            sleep_ms(RECORDING_MS)
        return True

    def cancel_rerun(self, action):
        """Rerun the latest missing slot, and cancel that run as soon as it has started."""
        self.rerun_latest(action)
        self.cancel(action)

    def purge(self, action):
        self._call("purge", lambda store: store.purge(action.job), job=action.job)

    def dismiss_failures(self, action):
        job = action.job
        arguments = ("dismiss", job, "--all-failures")
        self._call("dismiss_failures", lambda store: self._run_command(store, *arguments), job=job)

    def cancel(self, action):
        self._note_edit(self._call("cancel", lambda store: store.cancel(action.job), job=action.job))

    def cancel_all(self, action):
        self._call("cancel", lambda store: store.cancel_all())

    def dismiss(self, action):
        """Dismiss one lost slot or all, unless the release under test cannot."""
        if hasattr(self._world.shared.store, "dismiss"):
            job, slot_ms = action.job, Random(action.at_ms).choice([None, *self._lost_slots_ms(action.job)])
            slot = None if slot_ms is None else from_ms(slot_ms)
            self._call("dismiss", lambda store: store.dismiss(job, slot), repeats=False, job=job, slot_ms=slot_ms)

    def _lost_slots_ms(self, job):
        """Return the ends of the ranges that the job's record lists."""
        return [slot_ms for lost in self._world.records.get(job, {}).get("lost", ()) for slot_ms in lost[:2]]

    def _past_slots_ms(self, job):
        """Return the slots that have passed under the job's current schedule, and are no longer due."""
        records = [entry for entry in self._world.journal if entry["kind"] == "record" and entry["job"] == job]
        if not records or not records[-1]["schedule"] or not records[-1]["schedule"][0]:
            return []
        *_, first = itertools.takewhile(lambda record: record["schedule"] == records[-1]["schedule"], records[::-1])
        return list(Definition(*first["schedule"]).slots(first["at_ms"], min(records[-1]["due_ms"] - 1, now_ms())))


def has_partial_repairs():
    """Return whether the release under test has `rerun --failed` and `--lost`, with which its defects were found."""
    return is_before_2_0()


def is_before_2_0():
    from leaselib import __version__

    return __version__.startswith(("0.", "1."))


def _starting_now(definition):
    if definition.interval_ms and not definition.start_ms:
        return definition
    return replace(definition, start_ms=now_ms() + definition.start_ms)
