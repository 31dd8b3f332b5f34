"""`leaselib dashboard`, as somebody starts it on his own machine."""

from __future__ import annotations

import subprocess
import sys
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any

import pytest
import waitress

from leaselib import SQLiteStore
from leaselib.cli import main
from tests.support.ports import free_port

pytestmark = pytest.mark.system


def _get(address: str, host: str | None = None) -> tuple[int, str]:
    request = urllib.request.Request(address, headers={"Host": host} if host else {})
    try:
        with urllib.request.urlopen(request, timeout=10) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read().decode()


def test_it_is_served_for_this_machine_alone_and_can_only_be_looked_at(tmp_path: Path) -> None:
    store = SQLiteStore(tmp_path / "jobs.db")
    store.claim("sync", store.now().replace(microsecond=0), "token", "api-1")
    store.close()
    url, port = f"sqlite:///{tmp_path}/jobs.db", str(free_port())
    command = [sys.executable, "-m", "leaselib", "dashboard", url, "--port", port]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        address = process.stdout.readline().split()[0]
        assert address.startswith("http://127.0.0.1:")
        status, page = _get(f"{address}job?name=sync")
        assert (status, "api-1" in page, "<form" in page) == (200, True, False)
        assert _get(address, "rebound.example")[0] == 403
        taken = subprocess.run(command, capture_output=True, text=True, timeout=30, check=False)
        assert (taken.returncode, "choose another --port" in taken.stderr) == (1, True)
        process.terminate()


@pytest.fixture
def listened(monkeypatch: pytest.MonkeyPatch) -> list[dict[str, Any]]:
    """What servers would have been made; none is."""
    asked: list[dict[str, Any]] = []

    def create_server(app: Any, **options: Any) -> Any:
        asked.append({"app": app, **options})
        raise OSError("no server in this test")

    monkeypatch.setattr(waitress, "create_server", create_server)
    return asked


def test_acts_are_for_this_machine_alone(
    tmp_path: Path, listened: list[Any], capsys: pytest.CaptureFixture[str]
) -> None:
    store = SQLiteStore(tmp_path / "jobs.db")
    store.ping()
    store.close()
    url = f"sqlite:///{tmp_path}/jobs.db"
    for host in ("0.0.0.0", "", "ops.example"):
        assert main(["dashboard", url, "--acts", "--host", host]) == 2
    assert listened == []
    assert "others have to say who they are" in capsys.readouterr().err
    assert main(["dashboard", url, "--acts"]) == 1
    assert listened[0]["host"] == "127.0.0.1"
    assert listened[0]["app"]._authorize({}, "pause", "sync")
