"""How the test suite finds servers, and what it reports when one is missing."""

import functools
import gc
import os
import subprocess
import sys
from unittest import mock

import docker
import pytest

from tests.support import programs
from tests.support.plugins import missing_servers
from tests.support.plugins.skip_summary import NO_HISTORY, NO_SKIPS_VARIABLE
from tests.support.servers import conda_forge, postgres_servers, redis_servers
from tests.support.servers.containers import container_port, docker_is_running


@pytest.fixture
def empty_machine(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path / "path"))
    monkeypatch.setenv(programs.SERVERS_VARIABLE, str(tmp_path / "servers"))
    monkeypatch.setattr(programs, "SYSTEM_FOLDERS", [str(tmp_path / "sbin")])
    return tmp_path


def test_program_is_found_in_each_source_and_path_wins(empty_machine):
    for folder in ("servers/redis/bin", "sbin", "path"):
        program = empty_machine / folder / "redis-server"
        program.parent.mkdir(parents=True)
        program.touch(mode=0o755)
        assert programs.require_program("redis-server") == str(program)


def test_missing_program_skips_with_install_command(empty_machine):
    with pytest.raises(pytest.skip.Exception, match="apt-get install pgbouncer"):
        programs.require_program("pgbouncer")


@pytest.mark.system
@pytest.mark.skipif(sys.platform == "win32", reason="py-rattler is not installed on Windows.")
@pytest.mark.filterwarnings("error")
@pytest.mark.parametrize("platform", [None, "win-64"])
def test_download_uses_no_deprecated_name_of_rattler(tmp_path, platform):
    with mock.patch("rattler.solve", autospec=True), mock.patch("rattler.install", autospec=True) as install:
        conda_forge.install("redis-server", tmp_path, platform)
    install.assert_awaited_once()


def test_container_listens_on_loopback_and_is_killed():
    with mock.patch("tests.support.servers.containers.docker_is_running"), mock.patch("docker.from_env") as from_env:
        run = from_env.return_value.containers.run
        with container_port("redis:8", 6379, program="redis-server") as port:
            assert run.call_args.kwargs["ports"] == {"6379/tcp": ("127.0.0.1", port)}
            run.return_value.kill.assert_not_called()
        run.return_value.kill.assert_called_once()


def test_missing_docker_daemon_leaves_no_open_socket(monkeypatch, tmp_path):
    monkeypatch.setenv("DOCKER_HOST", f"unix://{tmp_path}/docker.sock")
    assert not docker_is_running.__wrapped__()
    gc.collect()  # An unclosed socket would warn now, and warnings are errors.


def test_refused_image_pull_skips_with_its_cause():
    with mock.patch("tests.support.servers.containers.docker_is_running"), mock.patch("docker.from_env") as from_env:
        from_env().containers.run.side_effect = docker.errors.APIError("pull rate limit")
        with pytest.raises(pytest.skip.Exception, match=r"cannot pull or start redis:8: pull rate limit.*conda_forge"):
            container_port("redis:8", 6379, program="redis-server").__enter__()


def test_missing_docker_skips_with_install_command():
    with (
        mock.patch("tests.support.servers.containers.docker_is_running", return_value=False),
        pytest.raises(pytest.skip.Exception, match="conda_forge"),
    ):
        container_port("redis:8", 6379, program="redis-server").__enter__()


@pytest.mark.slow
@pytest.mark.system
@pytest.mark.parametrize(("no_skips", "exit_code"), [("", 0), ("1", 1)])
def test_skips_are_summarized_once_and_can_fail_the_run(tmp_path, no_skips, exit_code):
    (tmp_path / "test_sample.py").write_text(
        "from tests.support.programs import skip_missing\n"
        "def test_first(): skip_missing('chromium')\n"
        "def test_second(): skip_missing('chromium')\n"
    )
    environment = {**os.environ, NO_SKIPS_VARIABLE: no_skips, "PYTHONPATH": str(programs.PROJECT_ROOT)}
    command = [sys.executable, "-m", "pytest", "-p", "tests.support.plugins.skip_summary"]
    result = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True)
    assert result.stdout.count("2 x chromium was not found") == 1
    assert result.returncode == exit_code


@pytest.mark.slow
@pytest.mark.system
def test_clone_without_the_history_is_reported_but_does_not_fail_the_run(tmp_path):
    (tmp_path / "test_sample.py").write_text(
        "from tests.support.releases import PREVIOUS_RELEASE, extract_release\n"
        "def test_upgrade(tmp_path): extract_release(PREVIOUS_RELEASE, tmp_path)\n"
    )
    variables = {NO_SKIPS_VARIABLE: "1", "PYTHONPATH": str(programs.PROJECT_ROOT), "GIT_DIR": str(tmp_path)}
    command = [sys.executable, "-m", "pytest", "-p", "tests.support.plugins.skip_summary"]
    assert NO_HISTORY in subprocess.check_output(command, cwd=tmp_path, env=os.environ | variables, text=True)


RELEASE_TESTS = """
import pytest

pytestmark = pytest.mark.slow

@pytest.mark.parametrize("number", [1, 2])
def test_all(number): pass

def test_all_others(): pass

@pytest.mark.parametrize("number", [1, 2])
def test_one(number): pass

class TestGroup:
    def test_member(self): pass
"""


@pytest.mark.slow
@pytest.mark.system
def test_node_id_enables_only_its_own_release_tests(tmp_path):
    for name in ("test_a.py", "test_b.py"):
        (tmp_path / name).write_text(RELEASE_TESTS)
    arguments = [".", "./test_a.py::test_all", f"{tmp_path}/test_a.py::test_one[2]", "test_b.py::TestGroup"]
    command = [sys.executable, "-m", "pytest", "-p", "tests.conftest", "--collect-only", "-q", *arguments]
    environment = os.environ | {"PYTHONPATH": str(programs.PROJECT_ROOT), "PYTEST_ADDOPTS": ""}
    output = subprocess.check_output(command, cwd=tmp_path, env=environment, text=True)
    assert {line for line in output.splitlines() if "::" in line} == {
        "test_a.py::test_all[1]",
        "test_a.py::test_all[2]",
        "test_a.py::test_one[2]",
        "test_b.py::TestGroup::test_member",
    }


FAKE_INSTALLER = """
import pathlib, sys
program = pathlib.Path(sys.argv[1], "bin", "redis-server")
program.parent.mkdir(parents=True)
if "postgresql" in sys.argv[2]:
    sys.exit("the network is unreachable")
program.write_text("#!/bin/sh\\necho Redis server v=8.0.0")
program.chmod(0o755)
"""


@pytest.mark.system
def test_missing_servers_are_installed_and_a_failure_leaves_nothing(empty_machine, monkeypatch, capsys):
    monkeypatch.setattr(missing_servers, "INSTALL_COMMAND", [sys.executable, "-c", FAKE_INSTALLER])
    monkeypatch.setattr(postgres_servers, "DEBIAN_ROOT", empty_machine)
    for module, name in ((redis_servers, "programs"), (postgres_servers, "all_binaries")):
        monkeypatch.setattr(module, name, functools.cache(getattr(module, name).__wrapped__))
    for _ in range(2):  # The installer would fail if its folder existed.
        missing_servers.install_missing_servers()
        (message,) = capsys.readouterr().out.splitlines()
        assert message == "Cannot install postgresql 18.*, so its tests will be skipped: the network is unreachable"
    assert redis_servers.need_program().version == "8.0.0"
    assert not (programs.servers_folder() / "postgres-newest").exists()
    with pytest.raises(pytest.skip.Exception, match="postgres was not found"):
        postgres_servers.need_binaries()
