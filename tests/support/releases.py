"""Extract earlier releases of the package from the repository's history."""

import functools
import io
import subprocess
import tempfile
import zipfile
from pathlib import Path

import pytest

from tests.support.plugins.skip_summary import NO_HISTORY
from tests.support.programs import PROJECT_ROOT, require_program
from tests.support.stores.store_registry import at_session_end

FIRST_RELEASE = "e676e59"
SECOND_RELEASE = "a793046"
RELEASE_0_7 = "ee698593"
RELEASE_0_8 = "62eb3865"
RELEASE_0_9 = "5e1f780a"
RELEASE_1_0 = "4620bcec"
RELEASE_1_1 = "4f20e768"
RELEASE_1_2 = "eb4a55f4"
RELEASE_1_2_1 = "0490ab44"
RELEASE_1_2_2 = "a066ae13"
RELEASE_1_2_3 = "71168601"
RELEASE_1_2_4 = "3f1d8411"
RELEASE_1_2_5 = "d3392ebc"
RELEASE_1_2_6 = "db5e838e"
RELEASE_1_2_7 = "b97099fc"
RELEASE_1_2_8 = "cf6fb35c"
RELEASE_2_0 = "526ac717"
RELEASE_2_1 = "8071f51c"
RELEASE_2_2 = "e7e07eed"
PREVIOUS_RELEASE = RELEASE_2_2
"""The only release whose instances must be able to share a store with those of the current code."""
RELEASES = (
    FIRST_RELEASE,
    SECOND_RELEASE,
    "0cf6be3",
    "06d75f9",
    "695c7c0",
    "c04b6a74",
    "3eda18c0",
    RELEASE_0_7,
    RELEASE_0_8,
    RELEASE_0_9,
    RELEASE_1_0,
    RELEASE_1_1,
    RELEASE_1_2,
    RELEASE_1_2_1,
    RELEASE_1_2_2,
    RELEASE_1_2_3,
    RELEASE_1_2_4,
    RELEASE_1_2_5,
    RELEASE_1_2_6,
    RELEASE_1_2_7,
    RELEASE_1_2_8,
    RELEASE_2_0,
    RELEASE_2_1,
    RELEASE_2_2,
)
"""Every release, by the commit that the changelog names. The current code must open the data of each."""
MOVED_IN_2_0 = [
    ("_model", "_leases"),
    ("_model/missing", "_missing"),
    ("_model", "_missing"),
    ("_monitoring", "_reports"),
    ("_notifications", "_runtime/notifications"),
    ("_housekeeping", "_runtime/housekeeping"),
    ("_operations/transfer", "cli/_transfer"),
]
"""The old and the new path of each folder or module that has moved."""
MOVED_IN_2_1 = [
    ("_model", "_job_rules"),
    ("cli/_transfer", "_transfer"),
    ("_leases/checkpoints.py", "_formats/checkpoints.py"),
    ("_leases/decoding.py", "_formats/decoding.py"),
    ("_leases/diagnostics.py", "_formats/diagnostics.py"),
    ("_leases/entries.py", "_formats/audit.py"),
    ("_leases/entries.py", "_formats/entries.py"),
    ("_leases/entries.py", "_formats/presence.py"),
    ("_leases/entries.py", "_formats/progress.py"),
    ("_missing/texts.py", "_wording/missing_work.py"),
    ("_monitoring/display.py", "_reports/display.py"),
    ("_monitoring/remedies.py", "_wording/remedies.py"),
]
MOVED_IN_2_2 = [
    ("_config", "_jobs/config"),
    ("_core", "_engine/core"),
    ("_formats", "_leases/formats"),
    ("_hosts", "_system/hosts"),
    ("_job_rules", "_jobs/definitions"),
    ("_job_rules", "_jobs/one_offs"),
    ("_job_rules/fleet.py", "_jobs/fleet/members.py"),
    ("_job_rules/handler_pauses.py", "_jobs/pauses/entries.py"),
    ("_job_rules/pause_plans.py", "_jobs/pauses/plans.py"),
    ("_job_rules/pauses.py", "_jobs/pauses/effects.py"),
    ("_missing", "_jobs/missing"),
    ("_process", "_system/process"),
    ("_reports", "_monitoring/reports"),
    ("_runtime", "_engine/runtime"),
    ("_subprocesses", "_system/subprocesses"),
    ("_transactions", "_operations/transactions"),
    ("_transfer", "_operations/transfer"),
    ("_wording", "_jobs/wording"),
]
_MODULE_ALIAS = "sys.modules[__name__] = moved"
_PACKAGE_ALIAS = "def __getattr__(name): return getattr(moved, name)"


def extract_release(commit: str, folder: Path) -> Path:
    """Link a commit's `leaselib` package below `folder` and return the directory to put on PYTHONPATH."""
    link = folder / commit
    link.symlink_to(_extract_once(commit))
    return link


@functools.cache
def _extract_once(commit: str) -> Path:
    """Extract a release for the whole session, so that Python also compiles it only once."""
    git = [require_program("git"), "-C", str(PROJECT_ROOT)]
    if subprocess.run([*git, "cat-file", "-e", FIRST_RELEASE], capture_output=True, check=False).returncode != 0:
        pytest.skip(NO_HISTORY)
    output = subprocess.check_output([*git, "archive", "--format=zip", commit, "leaselib"])
    target = Path(at_session_end.enter_context(tempfile.TemporaryDirectory(prefix="leaselib-release-")))
    with zipfile.ZipFile(io.BytesIO(output)) as archive:
        archive.extractall(target)
    package = target / "leaselib"
    if not (package / "_leases").exists():
        _add_later_module_names(package, MOVED_IN_2_0)
    if not (package / "_engine").exists():
        if not (package / "_formats").exists():
            _add_later_module_names(package, MOVED_IN_2_1)
        _add_later_module_names(package, MOVED_IN_2_2)
    return target


def _add_later_module_names(package: Path, moves: list[tuple[str, str]]) -> None:
    """Let today's harnesses import a release's private modules from the paths that they have moved to."""
    for old_path, new_path in moves:
        for old in sorted(package.glob(old_path if old_path.endswith(".py") else f"{old_path}/**/*.py")):
            new = package / new_path / old.relative_to(package / old_path)
            name = ".".join(old.relative_to(package.parent).with_suffix("").parts).removesuffix(".__init__")
            if not new.exists():
                new.parent.mkdir(parents=True, exist_ok=True)
                alias = _PACKAGE_ALIAS if old.name == "__init__.py" else _MODULE_ALIAS
                new.write_text(f"import sys, {name} as moved\n{alias}\n", "utf-8")
