"""The generated reference pages match the source."""

import pytest

from tests.docs import pages, reference


@pytest.mark.long
@pytest.mark.parametrize("page", reference.RENDERERS)
def test_generated_page_is_current(page):
    generated = reference.RENDERERS[page]()
    # Compare words, because Python versions wrap usage lines differently.
    assert pages.read(page).split() == generated.split(), "Run `python -m tests.docs.reference` and commit the result."


def test_cli_reference_does_not_depend_on_the_environment(monkeypatch):
    expected = reference.render_cli()
    monkeypatch.setenv("COLUMNS", "40")
    monkeypatch.setenv("FORCE_COLOR", "1")
    monkeypatch.setenv("LEASELIB_URL", "sqlite:///other.db")
    assert reference.render_cli() == expected


def test_every_exported_name_is_in_the_reference_or_listed_as_an_alias():
    assert {name.lower() for name in reference.API["leaselib"]} <= pages.anchors("api.md")
    aliases = reference.ALIASES | {f"Store.{name}" for name in reference.STORE_ALIASES}
    assert aliases <= set(pages.table("upgrading.md", "Old name"))
