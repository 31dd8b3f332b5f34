"""The encoding of job metadata, which reuses the stored text where it can."""

import itertools
import json

import pytest

from leaselib.stores.sqlite._codec import encode_metadata

OTHER_MEMBERS = [
    {},
    {"keep": 12, "overdue_after": 12},
    {"stored": '{"kwargs": {"due": 12}}'},
    {"future": {"due": 12}},
    {"future": {"due": 123}},
    {'key that ends in "due': 12},
    {"handler": "due"},
]
DUE_MEMBERS = [{}, {"due": 12}, {"due": 123}, {"due": 0}, {"due": -12}]


@pytest.mark.parametrize("separators", [None, (",", ":"), (" , ", " :  ")])
def test_encoded_metadata_decodes_to_the_new_value(separators):
    values = [{**other, **due} for other, due in itertools.product(OTHER_MEMBERS, DUE_MEMBERS)]
    for stored, metadata in itertools.product(values, repeat=2):
        text = encode_metadata(metadata, stored, json.dumps(stored, separators=separators))
        assert json.loads(text) == metadata
