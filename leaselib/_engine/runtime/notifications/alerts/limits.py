"""The rate limits of alerts, as pure functions of `Ledger.sent_times()`. `ledger` explains the terms in more detail.

An alert's *key* names its alert function, its kind (such as `failed`) and its *topic* (usually a job). Once an alert
has been sent, later ones with its key wait for an hour, the *quiet period*. An alert with `losses`, such as the lost
slots of several jobs, has a quiet period for each loss instead, so that one job's alert does not delay another's.

`sent_times` has a time for each key and each *marker* that was sent within the quiet period. An alert adds these:

    FUNCTION KIND TOPIC    its key
    program PROGRAM KEY    a marker, so that `MAX_TOPICS` applies separately to each program that shares the store
    loss KEY LOSS          a marker for each of its losses
"""

from collections.abc import Mapping

from leaselib._engine.runtime.notifications.alerts.ledger import Alert
from leaselib._leases.formats.entries import short_digest

MAX_TOPICS = 10
"""How many topics of one kind get their own alert in a quiet period. Further problems share a summary.

The same number limits how many alerts about new losses one topic gets in a quiet period.
"""

SentTimes = Mapping[str, int]


def key_of(function_name: str, alert: Alert) -> str:
    """Return the key of an alert for one alert function."""
    return f"{function_name} {alert.kind} {short_digest(alert.topic)}"


def function_name_of(key: str) -> str:
    """Return the part of a key that names the alert function."""
    return key.partition(" ")[0]


def markers_of(key: str, alert: Alert, program: str) -> list[str]:
    """Return the markers that record which program has sent an alert, and which losses it has reported."""
    loss_markers = [f"loss {key} {short_digest(loss)}" for loss in alert.losses]
    return [_program_marker(program, key), *loss_markers]


def has_been_reported(key: str, alert: Alert, sent_times: SentTimes) -> bool:
    """Return whether an alert can be dropped, because another alert has reported its problem since that began."""
    sent_ms = sent_times.get(key)
    if not alert.losses:
        return sent_ms is not None and alert.since_ms <= sent_ms
    times = loss_times(key, alert, sent_times)
    if alert.kind == "returned":
        # Each loss is a call that returned after it lost its run, and needs its own `dismiss` command. So drop the
        # alert only if earlier alerts have described every one of these calls.
        return len(times) == len(alert.losses)
    if alert.kind == "failed" and len(times) < len(alert.losses):
        return False  # Another instance may have sent its alert since, but about another class of exception.
    if sent_ms is not None and alert.since_ms < sent_ms:
        return True
    # The test above misses an alert that was sent in the very millisecond of `since_ms`. It also misses one that had
    # another key, before a deploy. Such an alert has reported this problem only if it included all of these losses.
    return len(times) == len(alert.losses) and alert.since_ms <= min(times.values())


def quiet_since_ms(key: str, alert: Alert, sent_times: SentTimes) -> int | None:
    """Return when the quiet period that throttles an alert began, or None if the alert may be sent."""
    if not alert.losses:
        return sent_times.get(key)

    # Each loss has its own quiet period, and the alert waits until the first of them ends.
    times = loss_times(key, alert, sent_times)
    if len(times) == len(alert.losses):
        return min(times.values())

    # The alert has a new loss, so delay it only if this key has had too many alerts.
    recent_alert_times = _times_of_alerts_with_losses(key, sent_times)
    if len(recent_alert_times) >= MAX_TOPICS:
        return min(recent_alert_times)
    return None


def _times_of_alerts_with_losses(key: str, sent_times: SentTimes) -> set[int]:
    """Return one time for each recent alert of a key. All markers of one alert have the same time."""
    return {at_ms for marker, at_ms in sent_times.items() if marker.startswith(f"loss {key} ")}


def loss_times(key: str, alert: Alert, sent_times: SentTimes) -> dict[str, int]:
    """Return when the function last got each of an alert's losses, if that was within the quiet period.

    Search the markers of all the function's keys. The key for lost slots depends on the program's jobs and handlers,
    so a deploy that adds or removes a job changes that key.
    """
    prefix = f"loss {function_name_of(key)} "
    digests = {short_digest(loss) for loss in alert.losses}
    times: dict[str, int] = {}
    for marker, at_ms in sent_times.items():
        digest = marker.rpartition(" ")[2]
        if marker.startswith(prefix) and digest in digests:
            times[digest] = max(at_ms, times.get(digest, at_ms))
    return times


def belongs_in_summary(
    key: str, summary_key: str, program: str, sent_times: SentTimes, unsent: Mapping[str, Alert]
) -> bool:
    """Return whether an alert must join the summary, because its program has reached `MAX_TOPICS` for its kind.

    Both sent and unsent alerts count toward the limit. If the key is among them already, it keeps its own alert.
    """
    if key == summary_key or key in sent_times or key in unsent:
        return False
    markers = set(sent_times)
    for unsent_key, alert in unsent.items():
        markers.add(_program_marker(alert.program, unsent_key))
    markers.discard(_program_marker(program, summary_key))
    function_and_kind = key.rpartition(" ")[0]
    prefix = _program_marker(program, f"{function_and_kind} ")
    return sum(marker.startswith(prefix) for marker in markers) >= MAX_TOPICS


def _program_marker(program: str, key: str) -> str:
    return f"program {program} {key}"
