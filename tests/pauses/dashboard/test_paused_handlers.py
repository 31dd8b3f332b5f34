"""The dashboard shows and ends the pause of a handler."""

import pytest

from tests.support.operators.dashboard import allow_all, fetch, hidden_fields
from tests.support.operators.dashboards import dashboard
from tests.support.records.job_records import HOUR, START, Records


@pytest.mark.parametrize("until", [None, START + 2 * HOUR])
def test_paused_handler_shows_its_pause_and_can_be_resumed(until):
    records = Records()
    records.start("a", handlers=("remind",))
    records.pause_handler("remind", until)
    app = dashboard(records.store, authorize=allow_all)
    page = fetch(app, "/handlers")
    assert "remind paused by ann" in page.text
    assert ("; resumes in " in page.text) == (until is not None)
    fetch(app, "/act", hidden_fields(page.body, "resume_handler"))
    assert not records.store.paused_handlers()
