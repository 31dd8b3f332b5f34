"""What instances tell a store of themselves, told without any."""

from __future__ import annotations

import json
from typing import Any

from leaselib import Store
from leaselib._model.requests import PutEntry


def appear(store: Store, name: str, jobs: dict[str, Any], since_ms: int, **about: Any) -> None:
    """An instance that started then says that it lives, and has these jobs: by name their schedules, or whole cards."""
    cards = {job: card if isinstance(card, dict) else {"schedule": card} for job, card in jobs.items()}
    text = json.dumps(cards, sort_keys=True)
    card = {"version": "0.1.0", "workers": 4, "since": since_ms, "jobs": text, **about}
    store.send_requests([PutEntry("code", text, text), PutEntry("instances", name, json.dumps(card))], 5)
