"""The comparison of two trees finds a change of behavior, ignores a rename, and reports a tree that fails."""

import re
import shutil
import subprocess
import sys
from collections import namedtuple
from dataclasses import make_dataclass
from pathlib import Path

import pytest

from tests.search.compare import __main__ as command
from tests.search.compare import comparison
from tests.search.compare.comparison import SEARCHES, ComparisonError, describe_difference
from tests.search.compare.recorder import describe
from tests.support.programs import PROJECT_ROOT, require_program

Claim = namedtuple("Claim", "job slot")


def difference(old, new):
    return describe_difference({"Old": list(map(describe, old)), "New": list(map(describe, new))})


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (Claim("a", 1), namedtuple("Request", "name time")("a", 1)),
        ([Claim("a", 1)], (make_dataclass("Request", ["name", "time"])("a", 1),)),
        ({"a": 1, "b": {0, 8}}, {"b": {8, 0}, "a": 1}),
    ],
)
def test_names_and_the_order_of_keys_are_no_difference(old, new):
    assert difference([old], [new]) is None


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ([Claim("a", 1)], [Claim("a", 2)]),
        ([Claim("«a»", 1)], [Claim("«b»", 1)]),
        ([{"due": 1}], [{"since": 1}]),
        ([ValueError("a")], [ValueError("b")]),
        ([1, 2], [2, 1]),
        ([1, 2], [1]),
        ([1], [1, 2]),
    ],
)
def test_other_values_and_missing_lines_are_differences(old, new):
    assert difference(old, new)


def test_first_difference_is_shown_after_its_context():
    text = difference([*range(9), Claim("a", 1), "x"], [*range(9), Claim("a", 2), "y"])
    shown = [line.strip() for line in text.splitlines()]
    assert shown == [*"45678", "Old:", "Claim(job='a', slot=1)", "New:", "Claim(job='a', slot=2)"]


def test_difference_in_a_long_line_is_pointed_out():
    *_, old, new = difference([["x" * 500, 1, "y" * 500]], [["x" * 500, 2, "y" * 500]]).splitlines()
    assert "x', 1, 'y" in old
    assert "x', 2, 'y" in new
    assert len(old) < 120


@pytest.fixture
def scripted_commit(monkeypatch):
    """Replace the commit with one that has only the search `deploys`, and differs in the odd seeds."""

    def extract(repository, commit, folder):
        module = Path(folder, "tests/search/deploys/trial.py")
        module.parent.mkdir(parents=True)
        module.touch()

    def record(label, tree, name, seeds):
        return [[str(tree) if seed % 2 else ""] for seed in seeds]

    monkeypatch.setattr(command, "extract", extract)
    monkeypatch.setattr(comparison, "record", record)


@pytest.mark.parametrize(
    ("arguments", "exit_code", "seeds"),
    [("--seeds 1", 0, []), ("--seeds 5", 1, ["1"]), ("--seeds 5 --keep-going", 1, ["1", "3"]), ("--seed 7", 1, ["7"])],
)
def test_command_stops_at_the_first_difference_unless_told_to_go_on(
    scripted_commit, capsys, arguments, exit_code, seeds
):
    assert command.main(["HEAD", *arguments.split()]) == exit_code
    output = capsys.readouterr().out
    assert re.findall(r"Seed (\d+) of deploys differs", output) == seeds
    assert re.findall(r"python -m tests.search deploys --seed (\d+)", output) == seeds
    assert "workdays: skipped. Commit HEAD does not have this search." in output


def test_chosen_search_must_be_in_both_trees(scripted_commit, capsys):
    assert command.main(["HEAD", "--search", "workdays"]) == 2
    assert "Commit HEAD does not have the search workdays." in capsys.readouterr().err


def test_checkout_has_every_search():
    assert all(search.is_in(PROJECT_ROOT) for search in SEARCHES.values())


@pytest.mark.parametrize(
    ("exit_code", "output", "message"),
    [(1, "", "exited with 1"), (0, "", "recorded no request"), (0, '{"0": []}', "recorded no request")],
)
def test_side_that_crashes_or_records_nothing_is_an_error(monkeypatch, exit_code, output, message):
    monkeypatch.setattr(subprocess, "run", lambda *_, **__: subprocess.CompletedProcess([], exit_code, output, ""))
    with pytest.raises(ComparisonError, match=message):
        comparison.record("Old", PROJECT_ROOT, "deploys", [0])


@pytest.fixture
def checkout(tmp_path):
    """Return a new repository, whose only commit has the package and the searches."""
    for folder in ("leaselib", "tests/search", "tests/support"):
        shutil.copytree(PROJECT_ROOT / folder, tmp_path / folder, ignore=shutil.ignore_patterns("docs", "__pycache__"))
    shutil.copy(PROJECT_ROOT / "tests/__init__.py", tmp_path / "tests")
    git = [require_program("git"), "-c", "user.name=Ann", "-c", "user.email=ann@example.com", "-c", "commit.gpgsign=no"]
    for arguments in (["init"], ["add", "."], ["commit", "--no-verify", "-m", "Begin"]):
        subprocess.run([*git, *arguments], cwd=tmp_path, check=True, capture_output=True)
    return tmp_path


def compare(checkout, arguments):
    program = [sys.executable, "-m", "tests.search.compare", *arguments.split()]
    result = subprocess.run(program, cwd=checkout, capture_output=True, text=True)
    return result.returncode, result.stdout + result.stderr


def edit(folder, pattern, replacement):
    """Replace a pattern in every Python file below a folder."""
    total = 0
    for path in folder.rglob("*.py"):
        text, count = re.subn(pattern, replacement, path.read_text(encoding="utf-8"))
        if count:
            path.write_text(text, encoding="utf-8")
        total += count
    assert total, f"The code no longer contains {pattern}. Choose another example."


ONE_SEED_OF_EACH_HARNESS = [
    pytest.param("--search takeovers --seed 6", marks=pytest.mark.slow),
    pytest.param("--search seeded_core --seed 3", marks=pytest.mark.slow),
    pytest.param("--search workdays --seed 4001", marks=pytest.mark.slow),
]


@pytest.mark.system
@pytest.mark.timeout(600)
@pytest.mark.parametrize("seed", ONE_SEED_OF_EACH_HARNESS)
def test_rename_is_no_difference_but_a_planted_change_is(checkout, seed):
    for name in ("GetJobStates", "takeover_of", "_first_slot_from"):
        edit(checkout, rf"\b{name}\b", f"{name}_renamed")
    edit(checkout / "leaselib", r'(?m)^__version__ = ".*"', '__version__ = "99.0"')
    exit_code, output = compare(checkout, f"HEAD {seed}")
    assert (exit_code, output.splitlines()[-1]) == (0, "0 of 1 seeds differ"), output

    edit(checkout / "leaselib/_leases", r"now_ms \+ request\.lease_ms\b", r"\g<0> + 1")
    exit_code, output = compare(checkout, f"HEAD {seed}")
    assert exit_code == 1, output
    old_ms, new_ms = (int(re.search(rf"{side}:\n.*lease_end_ms=(\d+)", output)[1]) for side in ("HEAD", "checkout"))
    assert new_ms == old_ms + 1


@pytest.mark.slow
@pytest.mark.system
@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    ("search", "pattern", "replacement"),
    [
        ("overlap_changes", r'if request\.overlap == "skip" and \(live_run', "if False and (live_run"),
        ("repairs", r'if job\.rule == "succeeded-since"\]\)', "if False])"),
        ("repairs", r"self\._dismiss\(\[job\.plan\]\)", "pass"),
        ("repairs", r"return cover_all_before\(state, done_until_ms\(run\)\)", "return {}"),
    ],
    ids=[
        "takeover ignores overlap",
        "no dismissal at the start",
        "no dismissal at the end",
        "no dismissal by a runner",
    ],
)
def test_default_seeds_reach_a_rare_decision(checkout, search, pattern, replacement):
    edit(checkout / "leaselib", pattern, replacement)
    exit_code, output = compare(checkout, f"HEAD --search {search}")
    assert (exit_code, f"of {search} differs" in output) == (1, True), output


@pytest.mark.slow
@pytest.mark.system
@pytest.mark.timeout(600)
def test_trees_that_cannot_be_compared_are_reported(checkout):
    def assert_error(arguments, message):
        exit_code, output = compare(checkout, arguments)
        assert (exit_code, message in output) == (2, True), output

    assert_error("no-such-commit", "Cannot extract 'no-such-commit'")

    edit(checkout / "tests/search/seeded_core", r"def execute_plan\(self\):", r"\g<0>\n        1 / 0")
    assert_error("HEAD --search seeded_core --seed 0", "ZeroDivisionError")

    shutil.rmtree(checkout / "leaselib")  # The installed package must not stand in for it.
    assert_error("HEAD --search lagging --seed 0", "The checkout exited with 1")
