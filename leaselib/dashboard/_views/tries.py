"""The forms that start or delete the one-offs that wait for a later try."""

from leaselib._monitoring.failures import FailureGroup
from leaselib._monitoring.reports.display import pluralize
from leaselib._util.clock import to_ms
from leaselib.dashboard._html import Html, element
from leaselib.dashboard._views.components import note
from leaselib.dashboard._views.forms import Forms, hidden_fields

START_NOTE = "That uses up one of its tries, so fix the cause first. A paused job starts only when its pause ends."


def start_all_form(handler: str, forms: Forms, title: str) -> Html | None:
    """Return the form that starts the tries of one handler, or without a handler, of all."""
    jobs = f"Each job of {handler}" if handler else "Each job"
    effect = note(f"{jobs} that waits for another try is tried now, whatever its error. {START_NOTE}")
    return forms.form("start_tries", effect, hidden_fields({"handler": handler}), title=title, key=handler)


def group_forms(group: FailureGroup, read_ms: int, forms: Forms) -> Html | None:
    """Return the forms for the tries that had one error when they were read."""
    shown = {"shown": max(read_ms, to_ms(group.latest)), "count": len(group.jobs)}
    fields = hidden_fields({"handler": group.handler, "cause": group.key, **shown})
    effects = {
        "start_tries": f"Each job of this handler that waits with this error is tried now. {START_NOTE}",
        "cancel_tries": f"This deletes {pluralize(len(group.jobs), 'job')} with this error. That work is not done.",
    }
    actions = [forms.form(name, note(effect), fields, key=group.key) for name, effect in effects.items()]
    return element("div", *actions, class_="row-actions") if any(actions) else None
