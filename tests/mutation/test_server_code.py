"""The contract suite fails when a safety rule is removed from the Lua script or the SQL functions."""

import os
import shutil
import subprocess
import sys
from typing import NamedTuple

import pytest

from tests.support.programs import PROJECT_ROOT
from tests.support.store_registry import STORES

pytestmark = [pytest.mark.system, pytest.mark.long, pytest.mark.timeout(300)]


class Mutant(NamedTuple):
    """A text replacement in a store's server-side code, and the contract tests that must detect it."""

    store: str
    original: str
    replacement: str
    test_file: str


MUTANTS = {
    "lua heartbeat ignores the token": Mutant(
        store="redis",
        original="run.token ~= token or not is_held(run)",
        replacement="not is_held(run)",
        test_file="test_heartbeat_finish_release.py",
    ),
    "lua takes over a live lease": Mutant(
        store="redis",
        original="if is_live(run) then return 'running', run end",
        replacement="",
        test_file="test_claim.py",
    ),
    "lua allows one attempt too many": Mutant(
        store="redis",
        original=">= request.max_attempts",
        replacement="> request.max_attempts",
        test_file="test_attempts.py",
    ),
    "lua ignores overlaps": Mutant(
        store="redis",
        original="find_blocking_run(snapshot.running, request)",
        replacement="nil",
        test_file="test_overlap.py",
    ),
    "lua ignores the version of a stored job": Mutant(
        store="redis",
        original="if request.version ~= metadata.version then return 'rescheduled' end",
        replacement="",
        test_file="test_job_record.py",
    ),
    "sql renews and finishes a released run": Mutant(
        store="postgres",
        original="r.token = p_token AND r.status = 'running' AND NOT r.released",
        replacement="r.token = p_token AND r.status = 'running'",
        test_file="test_heartbeat_finish_release.py",
    ),
    "sql ignores the token": Mutant(
        store="postgres",
        original="r.token = p_token",
        replacement="true",
        test_file="test_heartbeat_finish_release.py",
    ),
    "sql counts hand-overs as attempts": Mutant(
        store="postgres",
        original="run.attempt - run.handovers >=",
        replacement="run.attempt >=",
        test_file="test_attempts.py",
    ),
    "sql ignores the version": Mutant(
        store="postgres",
        original="WHEN request.version IS DISTINCT FROM p_metadata ->> 'version' THEN 'rescheduled'",
        replacement="",
        test_file="test_job_record.py",
    ),
    "sql accepts late claims": Mutant(
        store="postgres",
        original="c_late_tolerance_ms THEN 'late'",
        replacement="c_late_tolerance_ms THEN 'start_run'",
        test_file="test_slot_window.py",
    ),
}


def copy_project_with(mutant, destination):
    for folder in ("leaselib", "tests"):
        shutil.copytree(PROJECT_ROOT / folder, destination / folder, ignore=shutil.ignore_patterns("__pycache__"))
    shutil.copy(PROJECT_ROOT / "pyproject.toml", destination)
    backend = destination / "leaselib" / "stores" / mutant.store
    sources = [*backend.rglob("*.lua"), *backend.rglob("*.sql")]
    affected = [path for path in sources if mutant.original in path.read_text()]
    assert affected, "The source has changed. Update this mutant."
    for path in affected:
        path.write_text(path.read_text().replace(mutant.original, mutant.replacement))


@pytest.mark.parametrize("mutant", MUTANTS.values(), ids=list(MUTANTS))
def test_contract_suite_detects_mutant(mutant, tmp_path):
    with STORES[mutant.store].factory(tmp_path) as unmutated:  # Skips the test if the server is not installed.
        unmutated.store.ping()
    copy_project_with(mutant, tmp_path)
    command = [sys.executable, "-m", "pytest", "-x", "--stores", mutant.store, f"tests/contract/{mutant.test_file}"]
    environment = {**os.environ, "PYTHONPATH": str(tmp_path)}
    result = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True)
    # A syntax error in the mutant would raise StoreError instead, which proves nothing.
    assert "1 failed" in result.stdout, result.stdout
    assert ": AssertionError" in result.stdout, result.stdout
