"""Check the invariants that need an instance's internal state, while the instance runs."""

import json
import math
from collections import Counter
from itertools import pairwise

from leaselib._engine.core import AttemptState
from leaselib.errors import StoreError
from tests.search.seeded_core.network import MAX_LATENCY_MS
from tests.search.seeded_core.plan import MAX_REQUEST_MS
from tests.support.harness import START_MS
from tests.support.history import Violation, liveness

THAW_MS = 20
"""Events that became due during a freeze happen within this time after it, in any order."""


class Monitor:
    """Observe one member. Times are true times unless their name says otherwise.

    Attributes:
        unanswered_claims: The tokens of the claims whose outcome the member has not learned.
        open_store_errors: The jobs, or None for the whole store, whose `store_error` has had no `store_ok` yet.
        open_until_ms: By job and slot, when the member last had an attempt that was not closed.
    """

    def __init__(self, member):
        self._member = member
        self._cluster = member.world
        self._coordinator = member.coordinator
        self.started_tokens = set()
        self.unanswered_claims = set()
        self.open_store_errors = set()
        self.open_until_ms = {}
        self._last_clock_step = (-math.inf, 0)  # Its time and its size.
        self._store_error_changes = []
        self._renewal_sent_boot_ms = {}
        self._renewal_received_ms = {}
        self._catch_up_tokens = set()
        self._is_saturated = False
        self._saturated_until_ms = -math.inf  # When handlers last occupied all of the member's workers.
        self._requests = []
        self._busy_channels = set()
        self._has_met_outage = False
        # Each change in the set of jobs that the member could claim, as (time, jobs).
        self._claimable = [(self._cluster.now_ms, frozenset())]

    def could_claim(self, job, since_ms, until_ms, min_duration_ms):
        """Return whether the member had the job, a free worker and the store for an unbroken part of a period."""
        until_ms = min(ms for ms in (until_ms, self._member.killed_ms, self._member.stopped_ms) if ms is not None)
        for (start_ms, jobs), (end_ms, _) in pairwise([*self._claimable, (until_ms, None)]):
            if job in jobs and min(end_ms, until_ms) - max(start_ms, since_ms) > min_duration_ms:
                return True
        return False

    def had_store_error(self, since_ms, until_ms):
        """Return whether a reported store error was open at any time in a period."""
        for at_ms, is_open in reversed(self._store_error_changes):
            if at_ms <= until_ms:
                return is_open or at_ms >= since_ms
        return False

    def after_decision(self):
        attempts = self._coordinator.attempts.values()
        needing_workers = [
            attempt
            for attempt in attempts
            if attempt.state in (AttemptState.WON, AttemptState.RUNNING) and not attempt.abort.hung
        ]
        if self._member.capacity.free < 0 or len(needing_workers) > self._cluster.plan.workers:
            self._report("S23", "more claims and handlers than workers")
        if self._is_saturated:
            self._saturated_until_ms = self._cluster.now_ms
        self._is_saturated = len(needing_workers) == self._cluster.plan.workers
        jobs = frozenset()
        if self._member.capacity.free > 0 and self._coordinator.main.backoff_ms is None:
            in_code = {name for name, job in self._coordinator.jobs.items() if job.stays_loaded}
            jobs = in_code.difference(self._coordinator.hung_jobs())
        if jobs != self._claimable[-1][1]:
            self._claimable.append((self._cluster.now_ms, jobs))
        for attempt in attempts:
            self.open_until_ms[attempt.record.job, attempt.record.slot_ms] = self._cluster.now_ms
            excess_ms = attempt.lease.deadline_ms - self._deadline_boot_ms(attempt)
            if excess_ms > 0:
                self._report("S17", f"the local deadline of {attempt.record.token} is {excess_ms} ms too late")

    def on_batch(self, batch):
        if batch.channel in self._busy_channels:
            self._report("order", f"the store has two batches of the {batch.channel} channel")
        self._busy_channels.add(batch.channel)
        if self._has_met_outage and any(request.kind == "claim" for request in batch.requests):
            self._report("order", "a claim was sent before the requests of a failed batch were sent again")

    def on_return(self, batch, responses):
        self._busy_channels.discard(batch.channel)
        if batch.channel == "main":
            self._has_met_outage = all(isinstance(one, StoreError) and one.job is None for one in responses)

    def on_request(self, request):
        self._requests.append(request)
        if request.kind == "heartbeat":
            if request.token in self._coordinator.attempts:
                self._check_renewal(self._coordinator.attempts[request.token])
            else:
                self._report("L14", f"{request.token} was renewed after it had closed")
        elif request.kind == "finish" and request.body.payload:
            self._cluster.counts["final progress"] += 1
        elif request.kind == "claim":
            self._on_claim(request.body)

    def _on_claim(self, claim):
        self.unanswered_claims.add(claim.token)
        if claim.reason == "catch-up" and claim.token not in self._catch_up_tokens:
            self._catch_up_tokens.add(claim.token)
            self._check_catch_up(claim)
        job = self._coordinator.jobs.get(claim.job)
        if claim.takeover_of and job is not None and getattr(job.takeovers.get(claim.slot_ms), "was_deferred", False):
            self._cluster.counts["deferred takeover"] += 1
        if self._member.stopped_ms is not None:
            self._cluster.record_fact("asked", self._member, token=claim.token)

    def on_response(self, request, response, sent_boot_ms):
        token = request.token
        self.unanswered_claims.discard(token)
        if (request.kind == "claim" and response.outcome == "won") or (request.kind == "heartbeat" and response):
            self._renewal_sent_boot_ms[token] = max(sent_boot_ms, self._renewal_sent_boot_ms.get(token, sent_boot_ms))
            self._renewal_received_ms[token] = self._cluster.now_ms
        if response is not True or request.kind not in ("heartbeat", "release"):
            return
        attempt = self._coordinator.attempts.get(token)
        if attempt is None:
            self._cluster.counts[f"{request.kind} without attempt"] += 1
        elif request.body.checkpoint is not None and token not in self._cluster.stale_tokens:
            self._cluster.record_fact("saved", self._member, attempt.record, value=json.loads(request.body.checkpoint))

    def on_event(self, event, record):
        if event.name == "start":
            self._on_start(record)
        elif event.name in ("store_error", "store_ok") and event.reason != "reset" and event.token is None:
            if event.name == "store_error":
                self.open_store_errors.add(event.job)
            else:
                self.open_store_errors.discard(event.job)
                self._check_store_ok(event)
            self._store_error_changes.append((self._cluster.now_ms, bool(self.open_store_errors)))

    def _on_start(self, record):
        token = record.token
        attempt = self._coordinator.attempts[token]
        if self._member.boot_ms >= self._deadline_boot_ms(attempt):
            self._report("S15", f"{token} started after its local deadline")
        else:
            self._check_delay("S23", f"{token} started", self._renewal_received_ms[token], liveness.START_DELAY_MS)
        if record.error is not None:
            self._report("S34", f"{token} started although it was cancelled: {record.error}")
        self.started_tokens.add(token)
        resume = None if record.checkpoint is None else json.loads(record.checkpoint)
        self._cluster.record_fact("start", self._member, record, fence=record.fence, resume=resume)
        if self._member.boot_ms - self._renewal_sent_boot_ms[token] >= attempt.job.options.heartbeat_ms:
            self._cluster.counts["slow start"] += 1

    def check_abort_delay(self, attempt):
        """Check that a handler has not run long past its local deadline without being aborted."""
        deadline_ms = self._member.true_ms(self._deadline_boot_ms(attempt))
        subject = f"the deadline of {attempt.record.token} passed, and its handler was still not aborted"
        self._check_delay("L6", subject, deadline_ms, liveness.ABORT_DELAY_MS)

    def on_clock_step(self, step_ms):
        """Check that the member soon requests the store's time, unless another fault interferes."""
        health = self._coordinator.health
        first = len(self._requests)
        deadline_ms = self._cluster.now_ms + liveness.CLOCK_STEP_DELAY_MS

        def check():
            if health.failing_since_ms is not None or self._member.dead or self._coordinator.stopping:
                return
            kinds = {request.kind for request in self._requests[first:] if request.sent_ms <= deadline_ms}
            if not kinds & {"ping", "probe"}:
                self._report("L11", f"a clock step was not noticed by {deadline_ms}")

        now_ms = self._cluster.now_ms
        previous_ms, previous_step_ms = self._last_clock_step
        self._last_clock_step = now_ms, step_ms
        if step_ms == -previous_step_ms and now_ms - previous_ms <= liveness.CLOCK_STEP_DELAY_MS:
            return  # The member need not have read its clock between the two steps.
        is_only_fault = len(self._cluster.faults_between(now_ms, deadline_ms + THAW_MS)) == 1
        knows_store_time = health.clock.store_ms(self._member.boot_ms) is not None
        if is_only_fault and knows_store_time and health.failing_since_ms is None:
            self._cluster.at(deadline_ms + THAW_MS, None, check)

    def on_cancel(self, token):
        """Check that the handler is aborted within two heartbeats, unless a fault interferes."""
        attempt = self._coordinator.attempts.get(token)
        if attempt is None or not self._member.is_working_on(attempt):
            return

        def check():
            if token in self._coordinator.attempts and self._member.is_working_on(attempt):
                self._report("L17", f"{token} was not aborted within two heartbeats of its cancellation")

        deadline_ms = self._cluster.now_ms + 2 * attempt.job.options.heartbeat_ms + 1
        if not self._cluster.faults_between(self._cluster.now_ms - MAX_REQUEST_MS, deadline_ms):
            self._cluster.at(deadline_ms, self._member, check)

    def on_outage_end(self):
        """Check the number of requests in the next second, unless another fault interferes."""
        now_ms = self._cluster.now_ms
        first = len(self._requests)
        if not self._cluster.faults_between(now_ms + 1, now_ms + 1_001):
            self._cluster.at(now_ms + 1_000, None, lambda: self._check_burst(self._requests[first:]))

    def _check_burst(self, requests):
        counts = Counter()
        heartbeats = {}
        for request in requests:
            if request.kind in ("claim", "get"):
                counts[request.job, request.body.slot_ms] += 1
            elif request.kind == "find_jobs":  # Each poll reads several indexes.
                counts[request.body.index_name, request.body.handler] += 1
            else:
                counts[request.token or request.kind] += 1
            if request.kind == "heartbeat":
                upgraded_heartbeat_s = self._cluster.plan.job(request.job).options["heartbeat"] / 2
                heartbeats[request.token] = math.ceil(1 / upgraded_heartbeat_s)
        self._cluster.violations += liveness.request_burst(self._member.name, counts, heartbeats)

    def _check_renewal(self, attempt):
        max_runtime_ms = attempt.job.options.max_runtime_ms
        if attempt.state is AttemptState.RUNNING and max_runtime_ms is not None:
            timeout_ms = self._member.true_ms(attempt.started_ms + max_runtime_ms)
            subject = f"{attempt.record.token} timed out and was still renewed"
            self._check_delay("L14", subject, timeout_ms, attempt.record.lease_ms + liveness.ABORT_DELAY_MS)

    def _check_catch_up(self, claim):
        cluster = self._cluster
        if cluster.plan.has_operator or cluster.unstable_periods or cluster.was_slow(cluster.now_ms, cluster.now_ms):
            return  # The interval or the member's estimate of the store's time may differ from the plan.
        job = cluster.plan.job(claim.job)
        # A slot that waits for a worker was not missed. It may start until the next one is due.
        has_waited = self._is_saturated or self._saturated_until_ms > claim.slot_ms
        allowed_ms = (job.interval_ms if has_waited else job.catch_up_until_ms) + MAX_LATENCY_MS
        subject = f"{self._member.name} claimed missed slot {claim.slot_ms}"
        cluster.violations += liveness.soon("L15", subject, claim.slot_ms, cluster.now_ms, allowed_ms)

    def _check_store_ok(self, event):
        fault = self._cluster.injector.find("refuse-writes")
        if fault is None or event.job is not None:
            return
        if self._cluster.faults_between(START_MS + fault.at_ms - MAX_REQUEST_MS, self._cluster.now_ms) == [fault]:
            self._report("S29", "`store_ok` was emitted while the store refused writes")

    def _deadline_boot_ms(self, attempt):
        """Return the latest safe local deadline, counted from the sending of the last accepted renewal."""
        sent_ms = self._renewal_sent_boot_ms[attempt.record.token]
        return sent_ms + attempt.record.lease_ms - attempt.job.options.margin_ms

    def _check_delay(self, invariant, subject, since_ms, allowed_ms):
        self._cluster.violations += liveness.soon(
            invariant, subject, since_ms, self._cluster.now_ms, allowed_ms, self._member.frozen_until_ms
        )

    def _report(self, invariant, text):
        self._cluster.violations.append(Violation(invariant, f"{self._member.name}: {text}"))
