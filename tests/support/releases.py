"""Extract earlier releases of the package from the repository's history."""

import io
import subprocess
import zipfile
from pathlib import Path

import pytest

from tests.support.programs import PROJECT_ROOT, require_program

FIRST_RELEASE = "e676e59"
SECOND_RELEASE = "a793046"
PREVIOUS_RELEASE = "0cf6be3"
"""The only release whose instances may share a store with those of the current code."""


def extract_release(commit: str, folder: Path) -> Path:
    """Extract a commit's `leaselib` package below `folder` and return the directory to put on PYTHONPATH."""
    git = [require_program("git"), "-C", str(PROJECT_ROOT)]
    if subprocess.run([*git, "cat-file", "-e", commit], capture_output=True, check=False).returncode != 0:
        pytest.skip(f"Commit {commit} is not available. Use a full clone, or run `git fetch --unshallow`.")
    output = subprocess.check_output([*git, "archive", "--format=zip", commit, "leaselib"])
    target = folder / commit
    with zipfile.ZipFile(io.BytesIO(output)) as archive:
        archive.extractall(target)
    return target
