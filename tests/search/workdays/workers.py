"""Decide from an instance's handler calls whether it could have started a job that was waiting.

An instance needs some time to find and claim a job, and loses some claims to others. Each function therefore looks for
evidence that lasts several seconds, and returns a description of it, or None.
"""

PICKUP_MS = 3_000
"""An instance with a free worker starts a due job within one poll, its jitter and a few round trips."""
MAX_TIMES_PASSED = 6
MAX_STARTS_BEFORE_TAKEOVER = 2
SHORT_MS = 10_000


def fair_chance(instance, source, slot_ms, since_ms, until_ms, *, is_short=False):
    """Look for a worker that was idle, or that went to other jobs although this slot should have been next."""
    return idle_worker(instance, source, since_ms, until_ms) or _passed_over(
        instance, source, slot_ms, since_ms + PICKUP_MS, until_ms, is_short
    )


def takeover_chance(instance, source, since_ms, until_ms):
    """Look for a worker that was idle, or that went to new runs although a takeover was due."""
    starts = [
        call for call in _new_runs(instance, since_ms, until_ms) if not _is_at_limit(instance, source, call.at_ms)
    ]
    if len(starts) > MAX_STARTS_BEFORE_TAKEOVER:
        return f"{instance.name} started {len(starts)} new runs from {starts[0].at_ms}"
    return idle_worker(instance, source, since_ms, until_ms, min_idle_ms=500)


def running(instance, at_ms, source=None):
    """Count the handlers that are running at a time, except those that start or end at it."""
    return sum(call.at_ms < at_ms < call.ended_ms and source in (None, call.source) for call in instance.calls)


def _is_at_limit(instance, source, at_ms):
    limit = instance.handlers.get(source)
    return limit is not None and running(instance, at_ms, source) >= limit


def _new_runs(instance, since_ms, until_ms):
    calls = [call for call in instance.calls if since_ms <= call.at_ms < until_ms]
    return [call for call in calls if call.attempt == 1 and call.reason != "manual"]


def idle_worker(instance, source, since_ms, until_ms, min_idle_ms=PICKUP_MS):
    calls = [call for call in instance.calls if call.at_ms < until_ms and call.ended_ms > since_ms]
    changes = [(call.at_ms, 1, call.source) for call in calls] + [(call.ended_ms, -1, call.source) for call in calls]
    limit = instance.handlers.get(source) or instance.workers
    total = own = 0
    idle_since_ms = since_ms
    for at_ms, step, changed_source in [*sorted(changes), (until_ms, 0, None)]:
        at_ms = min(max(at_ms, since_ms), until_ms)
        if total >= instance.workers or own >= limit:
            idle_since_ms = at_ms
        elif at_ms - idle_since_ms >= min_idle_ms:
            return f"{instance.name} had an idle worker from {idle_since_ms} to {at_ms}"
        total += step
        own += step * (changed_source == source)
    return None


def _passed_over(instance, source, slot_ms, since_ms, until_ms, is_short):
    """Look for consecutive starts of younger slots of the same source, or of sources that had at least as many runs.

    A pick of the source itself ends the count of the other sources' starts.
    """
    passed = []
    wasted_ms = [at_ms for at_ms, one in instance.wasted_picks if one == source]
    wasted_ms += [one.at_ms for one in instance.refused_claims if one.source == source and one.slot_ms <= slot_ms]
    for call in _new_runs(instance, since_ms, until_ms):
        if passed and any(passed[-1].at_ms <= at_ms <= call.at_ms for at_ms in wasted_ms):
            passed.clear()
        if call.source == source and call.slot_ms <= slot_ms + PICKUP_MS:
            passed.clear()
        elif is_short and call.source != source and _has_only_long_runs(instance, source, call.at_ms):
            passed.append(call)
        elif _may_be_extra_pick(instance, call):
            continue
        elif call.source == source:
            passed = [*(one for one in passed if one.source == source), call]
        elif _had_no_better_right(instance, call, source):
            passed.append(call)
        if len(passed) >= MAX_TIMES_PASSED and passed[-1].at_ms - passed[0].at_ms >= PICKUP_MS:
            return f"{instance.name} passed it over {len(passed)} times from {passed[0].at_ms} to {passed[-1].at_ms}"
    return None


def _had_no_better_right(instance, call, source):
    if _is_at_limit(instance, source, call.at_ms):
        return False
    return running(instance, call.at_ms, call.source) >= running(instance, call.at_ms, source)


def is_certainly_short(definition):
    """Return whether a job counts as short both before and after its first run."""
    return 0 < definition.interval_ms <= SHORT_MS and definition.work_ms < SHORT_MS


def _may_be_short(definition):
    return definition.interval_ms > 0 and min(definition.interval_ms, definition.work_ms) <= SHORT_MS


def _running_definitions(instance, source, at_ms):
    return [call.definition for call in instance.calls if call.at_ms < at_ms < call.ended_ms and call.source == source]


def _has_only_long_runs(instance, source, at_ms):
    definitions = _running_definitions(instance, source, at_ms)
    return not any(map(_may_be_short, definitions)) and not _is_at_limit(instance, source, at_ms)


def _may_be_extra_pick(instance, call):
    """Return whether a call may have had its worker because its source had only long runs, and a rival."""
    if not any(one.source != call.source and one.slot_ms <= call.at_ms <= one.ended_ms for one in instance.calls):
        return False
    definitions = _running_definitions(instance, call.source, call.at_ms)
    return _may_be_short(call.definition) and bool(definitions) and not any(map(is_certainly_short, definitions))
