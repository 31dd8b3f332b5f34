"""Text that would be markup if a page did not escape it, and the check that it has stayed text."""

import re

from tests.support.operators.dashboard import PageParser

HOSTILE_MARKUP = "</td><script>alert(1)</script><img src=x onerror='alert(2)'>\"'&amp;"
CONTROL_CHARACTERS = "\x1b[2J\u202e\x00\x9b31m"
EXPECTED_TAGS = (
    "html head meta title link script body a header nav ul li p main footer button time small div h1 h2 span form "
    "label input table caption thead tbody tr th td bdi svg path rect dl dt dd strong section details summary pre ol "
    "select option samp code"
)


def assert_no_injected_markup(body):
    for tag, attributes in PageParser(body).elements:
        assert tag in EXPECTED_TAGS.split()
        assert not [name for name in attributes if name.startswith("on") or name == "style"]
        assert tag != "script" or attributes["src"].startswith(("live.js?", "timezone.js?"))
        assert not attributes.get("href", "").lower().startswith(("javascript", "//", "http"))
    assert not re.search("[\x00-\x09\x0b-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069]", body)
