"""Commands show typed arguments as text."""

import json

from leaselib import Every
from tests.support.records.typed_arguments import AS_JSON, TYPED


def test_status_shows_the_values_as_text(db, cli):
    db.store.put_job("bill", "bill", Every(days=2), kwargs=TYPED)
    assert json.dumps(AS_JSON["user"]) in cli("status", db.url, "bill").out
    (job,) = cli("status", db.url, "bill", "--json").json()["jobs"]
    assert job["kwargs"] == AS_JSON
