"""Editors show the string that follows an attribute's definition, but not the Attributes section of its class."""

import inspect

import griffe
import pytest

from leaselib import RunContext
from leaselib._jobs.config.options import JobOptionsDict, StoredOptionsDict
from tests.support.programs import PROJECT_ROOT


def attribute_help(cls):
    """Return the description of each public attribute, read from the source as an editor reads it."""
    path = PROJECT_ROOT / f"{cls.__module__.replace('.', '/')}.py"
    attributes = griffe.visit(path.stem, path, path.read_text("utf-8"))[cls.__name__].attributes
    return {
        name: attribute.docstring.value if attribute.docstring else ""
        for name, attribute in attributes.items()
        if not name.startswith("_")
    }


@pytest.mark.parametrize("cls", [StoredOptionsDict, JobOptionsDict, RunContext])
def test_every_option_and_attribute_of_the_context_has_a_description(cls):
    descriptions = attribute_help(cls)
    assert descriptions
    assert [name for name, text in descriptions.items() if not text] == []


def test_editor_and_reference_describe_the_context_alike():
    _, section = griffe.Docstring(inspect.getdoc(RunContext)).parse("google", warnings=False)
    descriptions = attribute_help(RunContext)
    for entry in section.value:
        assert descriptions[entry.name].split() == entry.description.split()
