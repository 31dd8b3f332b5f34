"""The source distribution holds the whole project, and a wheel built from it holds only the package."""

import shutil
import subprocess
import sys
import tarfile
import zipfile

import pytest

from tests.support.programs import PROJECT_ROOT, require_program

pytestmark = [pytest.mark.long, pytest.mark.system]

LEFTOVERS = {
    "leaselib/docs/examples/django/db.sqlite3",
    "leaselib/docs/examples/flask/.venv/pyvenv.cfg",
    "tests/__pycache__/conftest.cpython-311.pyc",
}


def test_distributions_hold_the_tracked_files(tmp_path):
    if not (PROJECT_ROOT / ".git").exists():
        pytest.skip("Listing the project's files needs a Git clone.")
    tracked = set(
        subprocess.check_output([require_program("git"), "ls-files"], cwd=PROJECT_ROOT, text=True).splitlines()
    )
    for name in tracked | LEFTOVERS:
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
    for name in tracked:
        shutil.copy(PROJECT_ROOT / name, tmp_path / name)

    subprocess.run([sys.executable, "-m", "build", "--no-isolation"], cwd=tmp_path, check=True)

    with tarfile.open(*tmp_path.glob("dist/*.tar.gz")) as sdist:
        included = {name.partition("/")[2] for name in sdist.getnames()}
    assert tracked - included == {".gitignore"}, "Add the missing files to leaselib/_sdist.py."
    assert not included & LEFTOVERS
    with zipfile.ZipFile(*tmp_path.glob("dist/*.whl")) as wheel:
        installed = {name for name in wheel.namelist() if ".dist-info/" not in name}
    package = {name for name in tracked if name.startswith("leaselib/") and not name.startswith("leaselib/docs/")}
    assert installed == package, "Update package_data in setup.cfg."
