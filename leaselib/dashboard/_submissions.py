"""Let one form act once, although a double click or a reload sends it again, possibly to another process.

Each rendered form has a random ID. The request that is the first to store a marker for it carries out the action.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress

from leaselib._model.entries import EntryKind, short_digest
from leaselib._model.requests import PutEntry
from leaselib.errors import StoreError
from leaselib.stores import DEFAULT_TIMEOUT_S, Store

FORM_ID_FIELD = "form_id"
MAX_MARKERS = 200


class SubmissionMarker:
    """The marker of one submitted form. A script that sends no form ID gets none, and acts each time."""

    def __init__(self, store: Store, fields: Mapping[str, str]) -> None:
        self._store = store
        self._has_id = FORM_ID_FIELD in fields
        # A user who goes back and changes a field means another action.
        self._name = short_digest(ascii(sorted(fields.items())))

    def claim(self) -> bool:
        """Store the marker, and return whether this is the form's first submission."""
        if not self._has_id:
            return True
        marker = PutEntry(EntryKind.SUBMITTED_FORMS, self._name, "-", keep=MAX_MARKERS)
        already_existed = self._store.send_request(marker, DEFAULT_TIMEOUT_S)
        return not already_existed

    def release(self) -> None:
        """Allow the form to be sent again, because it has changed nothing or is safe to repeat."""
        if self._has_id:
            with suppress(StoreError):  # The user must still learn what went wrong. A fresh page has a new form.
                self._store.send_request(PutEntry(EntryKind.SUBMITTED_FORMS, self._name, ""), DEFAULT_TIMEOUT_S)
