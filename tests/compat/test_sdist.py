"""The source distribution holds the whole project, and a wheel built from it holds only the package.

Both have metadata that a package index can show.
"""

import email
import re
import shutil
import subprocess
import sys
import tarfile
import zipfile

import pytest
from markdown_it import MarkdownIt

from tests.support.programs import PROJECT_ROOT, require_program

pytestmark = [pytest.mark.slow, pytest.mark.system]

LEFTOVERS = {
    "leaselib/docs/examples/django/db.sqlite3",
    "leaselib/docs/examples/flask/.venv/pyvenv.cfg",
    "tests/__pycache__/conftest.cpython-311.pyc",
}


def tracked_files():
    if not (PROJECT_ROOT / ".git").exists():
        pytest.skip("Listing the project's files needs a Git clone.")
    return set(subprocess.check_output([require_program("git"), "ls-files"], cwd=PROJECT_ROOT, text=True).splitlines())


@pytest.fixture(scope="module")
def dist(tmp_path_factory):
    """Build a copy of the project, and return the folder with both distributions."""
    tmp_path = tmp_path_factory.mktemp("project")
    tracked = tracked_files()
    for name in tracked | LEFTOVERS:
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
    for name in tracked:
        shutil.copy(PROJECT_ROOT / name, tmp_path / name)

    subprocess.run([sys.executable, "-m", "build", "--no-isolation"], cwd=tmp_path, check=True)
    return tmp_path / "dist"


@pytest.fixture(params=["sdist", "wheel"])
def metadata(request, dist):
    if request.param == "sdist":
        with tarfile.open(*dist.glob("*.tar.gz")) as sdist:
            (name,) = (name for name in sdist.getnames() if name.partition("/")[2] == "PKG-INFO")
            return email.message_from_string(sdist.extractfile(name).read().decode())
    with zipfile.ZipFile(*dist.glob("*.whl")) as wheel:
        (name,) = (name for name in wheel.namelist() if name.endswith(".dist-info/METADATA"))
        return email.message_from_string(wheel.read(name).decode())


def test_description_refers_to_no_file_that_an_index_lacks(metadata):
    page = MarkdownIt().enable("table").render(metadata.get_payload())
    targets = re.findall(r"""\b(?:href|src|srcset)=["']?([^"' >]*)""", page)
    assert [target for target in targets if not target.startswith("https://")] == []
    assert re.findall("<h2>(.*)</h2>", page) == [
        "In a web application",
        "Features",
        "Limits",
        "Performance",
        "Documentation",
    ]
    assert "Jobs(app)" in page
    assert "not on PyPI" not in page


def test_classifiers_name_every_python_from_the_oldest_supported_one(metadata):
    minors = [int(minor) for minor in re.findall(r"Python :: 3\.(\d+)", " ".join(metadata.get_all("Classifier")))]
    assert minors == list(range(minors[0], minors[-1] + 1))
    assert metadata["Requires-Python"] == f">=3.{minors[0]}"
    assert f"Python 3.{minors[0]} or newer" in metadata.get_payload()


def test_distributions_hold_the_tracked_files(dist):
    tracked = tracked_files()
    with tarfile.open(*dist.glob("*.tar.gz")) as sdist:
        included = {name.partition("/")[2] for name in sdist.getnames()}
    assert tracked - included == {".gitignore"}, "Add the missing files to leaselib/_sdist.py."
    assert not included & LEFTOVERS
    with zipfile.ZipFile(*dist.glob("*.whl")) as wheel:
        installed = {name for name in wheel.namelist() if ".dist-info/" not in name}
    package = {name for name in tracked if name.startswith("leaselib/") and not name.startswith("leaselib/docs/")}
    assert installed == package, "Update package_data in setup.cfg."


def test_wheel_builds_from_a_copy_without_any_documentation(tmp_path):
    shutil.copytree(PROJECT_ROOT / "leaselib", tmp_path / "leaselib", ignore=shutil.ignore_patterns("docs", "*.pyc"))
    for name in ("setup.cfg", "pyproject.toml"):
        shutil.copy(PROJECT_ROOT / name, tmp_path)
    subprocess.run([sys.executable, "-m", "build", "--wheel", "--no-isolation"], cwd=tmp_path, check=True)
    with zipfile.ZipFile(*tmp_path.glob("dist/*.whl")) as wheel:
        assert "leaselib/scheduler.py" in wheel.namelist()
