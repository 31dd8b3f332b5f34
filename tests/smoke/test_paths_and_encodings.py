"""File paths and terminal output, which depend on the operating system."""

import json
import os
import subprocess
import sys
from contextlib import closing
from urllib.parse import quote

import pytest

from leaselib import ConfigurationError, Every, SQLiteStore, open_store
from tests.smoke.programs import running

JOB = "café-東京"


@pytest.mark.parametrize(
    "spell",
    [
        pytest.param(lambda path: path, id="Path"),
        pytest.param(lambda path: f"sqlite:///{path}", id="native separators"),
        pytest.param(lambda path: f"sqlite:///{path.as_posix()}", id="slashes"),
        pytest.param(lambda path: f"sqlite:///{quote(str(path))}", id="percent-encoded"),
        pytest.param(lambda path: f"sqlite:///{path.name}", id="relative"),
    ],
)
def test_each_spelling_of_a_path_opens_the_same_file(tmp_path, monkeypatch, spell):
    """On Windows, the absolute spellings begin with a drive letter."""
    path = tmp_path / "Zoë's jobs #1" / "東京.db"
    path.parent.mkdir()
    monkeypatch.chdir(path.parent)
    with closing(open_store(spell(path))) as store, closing(SQLiteStore(path)) as same:
        store.put_job("report", "handler", Every(days=1))
        assert list(same.jobs()) == ["report"]
    path.unlink()  # Windows refuses this if a connection is still open.


def test_windows_path_without_a_scheme_is_explained():
    with pytest.raises(ConfigurationError, match=r"Use sqlite:///C:\\data\\jobs\.db"):
        open_store(r"C:\data\jobs.db")


@pytest.fixture
def store_url(tmp_path):
    with closing(SQLiteStore(tmp_path / "jobs.db")) as store:
        store.put_job(JOB, "handler", Every(days=36500))
    return f"sqlite:///{tmp_path}/jobs.db"


@pytest.mark.system
@pytest.mark.parametrize(
    ("encoding", "shown"),
    [("cp1252", r"café-\u6771\u4eac"), pytest.param("cp932", r"caf\xe9-東京", marks=pytest.mark.slow)],
)
def test_redirected_output_survives_a_legacy_code_page(store_url, encoding, shown):
    def leaselib(*arguments):
        command = [sys.executable, "-m", "leaselib", *arguments]
        done = subprocess.run(command, env={**os.environ, "PYTHONIOENCODING": encoding}, capture_output=True)
        assert done.returncode == 0, done.stderr
        return done.stdout.decode(encoding)

    assert f"Paused {shown}" in leaselib("pause", store_url, JOB)
    assert JOB in json.dumps(json.loads(leaselib("status", store_url, "--json")), ensure_ascii=False)


ON_THE_CONSOLE = """
import ctypes, msvcrt, os, subprocess, sys
from ctypes import wintypes

kernel32 = ctypes.windll.kernel32
console = os.open("CONOUT$", os.O_RDWR)
handle = wintypes.HANDLE(msvcrt.get_osfhandle(console))
subprocess.run([sys.executable, "-m", "leaselib", "pause", *sys.argv[1:]], stdout=console, check=True)

count, screen = wintypes.DWORD(), ctypes.create_unicode_buffer(400)
kernel32.ReadConsoleOutputCharacterW(handle, screen, 399, 0, ctypes.byref(count))
print(ascii(screen.value.strip()))
"""

if sys.platform == "win32":  # Not skipped elsewhere, because CI counts a skip as a failure.

    @pytest.mark.system
    def test_console_shows_any_character(store_url):
        with running(ON_THE_CONSOLE, store_url, JOB) as process:
            output, errors = process.communicate(timeout=60)
        assert output.startswith(ascii(f"Paused {JOB}")[:-1]), errors
