"""A changed private name costs at most one feature and one warning, and no guarantee is lost silently."""

import re

import pytest

from leaselib import _hosts
from tests.system.private_names import frameworks, servers
from tests.system.private_names.harness import check
from tests.system.private_names.next_release import word

ENTRIES = [*servers.ENTRIES, *frameworks.ENTRIES]
SCENARIOS = list(dict.fromkeys(entry.scenario for entry in ENTRIES if entry.error is None))


@pytest.mark.slow
@pytest.mark.system
@pytest.mark.parametrize("entry", [entry for entry in ENTRIES if entry.quick], ids=str)
def test_quick_form(entry, tmp_path):
    check(entry, tmp_path)


@pytest.mark.release
@pytest.mark.system
@pytest.mark.parametrize("entry", [entry for entry in ENTRIES if not entry.quick], ids=str)
def test_changed_name(entry, tmp_path):
    check(entry, tmp_path)


@pytest.mark.release
@pytest.mark.system
@pytest.mark.parametrize("scenario", SCENARIOS, ids=lambda scenario: scenario.name.replace(" ", "_"))
def test_installed_release_keeps_the_guarantee_without_a_warning(scenario, tmp_path):
    site = scenario.prepare(tmp_path)
    assert scenario.run(site, scenario.command)
    assert not site.warnings()


def test_entry_fails_if_the_host_lacks_its_name(tmp_path):
    with pytest.raises(AssertionError, match="json no longer contains"):
        word("json", "no_such_name").install(tmp_path)


def test_contributors_table_lists_the_tested_names():
    """Each name in the second column of a table under "Private names" is tested, or has a reason not to be."""
    listed = set()
    for package, names in re.findall(
        r"^\| (.+?) \| (.+?) \|", _hosts.__doc__.partition("Private names")[2], re.MULTILINE
    ):
        listed.update((package, name) for name in re.findall(r"`(.+?)`", names))
    tested = {(entry.package, entry.name) for entry in ENTRIES if not entry.retired}
    assert listed == {*tested, *servers.UNTESTED, *frameworks.UNTESTED}
