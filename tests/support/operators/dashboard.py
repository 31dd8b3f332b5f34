"""A WSGI test client and sample data for dashboard tests."""

import io
import itertools
import re
import uuid
from contextlib import closing
from html.parser import HTMLParser
from typing import NamedTuple
from unittest import mock
from urllib.parse import urlencode
from wsgiref.util import setup_testing_defaults
from wsgiref.validate import validator

from leaselib import (
    At,
    MemoryStore,
    StoreError,
)
from leaselib._leases.formats.entries import EntryKind
from leaselib._leases.formats.presence import InstanceInfo
from leaselib._leases.requests import PutEntry
from leaselib._util.clock import from_ms, to_ms
from leaselib.dashboard._html import VOID_ELEMENTS
from tests.support.records.instance_info import register_instance
from tests.support.records.job_records import Records


class PageParser(HTMLParser):
    """Collects a page's elements and text, and asserts that its tags are properly nested."""

    def __init__(self, markup):
        super().__init__()
        self.texts = []
        self.elements = []
        self._open_tags = []
        self.feed(markup)
        self.close()
        assert self._open_tags == []

    def handle_starttag(self, tag, attributes):
        self.elements.append((tag, dict(attributes)))
        if tag not in VOID_ELEMENTS:
            self._open_tags.append(tag)

    def handle_endtag(self, tag):
        assert self._open_tags.pop() == tag

    def handle_data(self, data):
        self.texts.append(data)


class Response(NamedTuple):
    status: int
    headers: dict[str, str]
    body: str

    @property
    def text(self):
        """The page's text with normalized whitespace."""
        return " ".join(word for text in PageParser(self.body).texts for word in text.split())

    def findall(self, pattern):
        return re.findall(pattern, self.body)


def fetch(app, url="/", form=None, **overrides):
    """Send a GET request, or a POST request if there is a form, and check WSGI conformance."""
    path, _, query = url.partition("?")
    data = urlencode(form or {}).encode()
    environ = {"SCRIPT_NAME": "", "PATH_INFO": path, "QUERY_STRING": query, "wsgi.input": io.BytesIO(data)}
    if form is not None:
        environ.update(
            REQUEST_METHOD="POST", CONTENT_LENGTH=str(len(data)), CONTENT_TYPE="application/x-www-form-urlencoded"
        )
    environ.update(overrides)
    setup_testing_defaults(environ)
    start_response = mock.Mock()
    with closing(validator(app)(environ, start_response)) as result:
        chunks = list(result)
    assert b"" not in chunks, "hypercorn fails on an empty chunk."
    body = b"".join(chunks).decode()
    status, headers = start_response.call_args.args
    return Response(status=int(status[:3]), headers=dict(headers), body=body)


def hidden_fields(markup, action):
    """Return the hidden fields of an action's form."""
    (form,) = re.findall(rf'class="(?:act|plan-button) {action}".*?</form>', markup)
    return dict(re.findall(r'<input type="hidden" name="(\w+)" value="([^"]*)">', form))


def all_fields(markup):
    """Return what a browser would submit for the only form in some markup, apart from its lists and buttons."""
    inputs = [attributes for tag, attributes in PageParser(markup).elements if tag == "input"]
    return {attributes["name"]: attributes.get("value", "") for attributes in inputs}


def forms_for(page, action):
    """Return the markup of each form on a page that submits an action."""
    return [form for form in page.findall("(?s)<form.*?</form>") if f'name="act" value="{action}"' in form]


def follow(app, response):
    """Return the page to which a response redirects, or else the response."""
    return fetch(app, "/" + response.headers["Location"].removeprefix("./")) if response.status == 303 else response


def submit_form(app, page, action, index=0, **typed):
    """Fill in one of a page's forms for an action, and return the response."""
    return fetch(app, "/act", all_fields(forms_for(page, action)[index]) | typed)


def from_another_tab(form):
    """Return the form as a second copy of its page has it. The same form would not be carried out again."""
    return form | {"form_id": uuid.uuid4().hex}


def confirm_plan(app, plan):
    """Submit the form on a page that shows the plan of a repair, and return the page that follows."""
    response = fetch(app, "/act", dict(plan.findall(r'<input type="hidden" name="(\w+)" value="([^"]*)">')))
    return fetch(app, "/" + response.headers["Location"]) if response.status == 303 else response


def allow_all(environ, action, job):
    """Authorize every action for the user in the X-User header, or else for "ann"."""
    return environ.get("HTTP_X_USER", "ann")


class SampleStore(MemoryStore):
    """A memory store that can add sample data and simulate an outage."""

    def __init__(self):
        super().__init__()
        self.available = True
        self._slots_ms = itertools.count(to_ms(self.now()) - 5000)

    def execute(self, requests, timeout):
        if not self.available:
            return [StoreError("no route to db.internal", transient=True) for _ in requests]
        return super().execute(requests, timeout)

    def add_run(self, job="sync", status="success", error=None, *, checkpoint=None, runner="api-1", lease=30):
        """Start a run, finish it unless `status` is "running", and return it as it was when it started."""
        slot = min(from_ms(next(self._slots_ms)), self.now())  # Thousands of runs would overtake the clock.
        claim = self.claim(job, slot, f"token-{to_ms(slot)}", runner, lease=lease, overlap="allow", max_late=10**6)
        assert claim.outcome == "won"
        if checkpoint is not None:
            self.heartbeat(job, slot, claim.run.token, lease, checkpoint)
        if status != "running":
            self.finish(job, slot, claim.run.token, status, error)
        return claim.run

    def add_failed_one_off(self, job, error, handler="remind"):
        records = Records(self)
        slot = self.add_run(job, "failed", error).slot
        records.put(job, At(slot), handler)
        records.update(job, due=None)

    def add_instance(self, jobs, name="api-1", *, started_ago=3600):
        register_instance(self, name, jobs, to_ms(self.now()) - started_ago * 1000)

    def add_current_instance(self, name="api-1", **fields):
        """Store the report of an instance without jobs in code."""
        info = InstanceInfo(name, "0.2.0", workers=4, since_ms=0, group="group", **fields)
        self.send_request(PutEntry(EntryKind.INSTANCES, info.entry_name, info.encode()), 5)
