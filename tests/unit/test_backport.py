"""The conversion for the release checks on Python 3.14 keeps a module's meaning."""

import ast
import copy
import json

import pytest

from tests.support.backport import convert, substitutes


@pytest.mark.parametrize(
    "source",
    [
        "lazy import os.path\nlazy from json import dumps as text\nresult = text(os.path.sep)",
        "lazy from no_such_driver import Connection\ndef f(c: Connection): return 1\nresult = f(0)",
        "result = [*row for row in ([1, 2], [], [3]) if row]",
        "result = {*[*cell for cell in row] for row in [[[1], [2]], [[2]]]}",
        "result = list(*row for row in ('ab', 'c'))",
        "result = {**part for part in ({1: 2}, {1: 3, 4: 5})}, {key: 0 for key in 'ab'}",
    ],
)
def test_new_syntax_is_replaced_by_an_equivalent(source):
    original, converted = {}, {}
    exec(source, original)
    exec(convert(source), converted)
    assert converted["result"] == original["result"]
    assert convert(source) != source
    assert convert(convert(source)) == convert(source)


def test_substitutes_are_imported_first_and_only_where_needed():
    assert convert("size = 1  # A comment\n") == "size = 1  # A comment\n"
    module = ast.parse(convert('"""Text."""\nEMPTY = frozendict()'))
    assert ast.unparse(module.body[1]) == "from leaselib import _substitutes"


@pytest.mark.parametrize("kind", [frozendict, substitutes.frozendict])
def test_substitute_of_frozendict_behaves_like_the_original(kind):
    value = kind(a=1) | {"b": 2}
    assert (type(value), json.dumps(value)) == (kind, '{"a": 1, "b": 2}')
    assert {value, copy.deepcopy(value)} == {kind(b=2, a=1)}
    with pytest.raises(TypeError):
        value["a"] = 2
