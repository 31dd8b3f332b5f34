"""The variables of the user's shell do not reach the tests."""

import os
import subprocess
import sys
from unittest import mock

import pytest

from tests.support.plugins import missing_servers, shell_variables
from tests.support.plugins.deprecations import NO_DEPRECATIONS_VARIABLE
from tests.support.programs import PROJECT_ROOT, SERVERS_VARIABLE

SHELL = {
    "A_FUTURE_LIBRARY_URL": "unix:///nonexistent/service",
    "DATABASE_URL": "sqlite:////nonexistent/shop.db",
    "DJANGO_SETTINGS_MODULE": "nonexistent.settings",
    "DOCKER_HOST": "unix:///nonexistent/docker.sock",
    "FLASK_DEBUG": "1",
    "GIT_DIR": "/nonexistent",
    "LEASELIB_DISABLED": "1",
    "LEASELIB_URL": "sqlite:////nonexistent/jobs.db",
    "OTEL_SDK_DISABLED": "true",
    "PGSSLMODE": "require",
    "PROMETHEUS_MULTIPROC_DIR": "/nonexistent",
    "PYTHONIOENCODING": "ascii",
    "TZ": "ODD-13:17",
    "https_proxy": "unix:///nonexistent/proxy",
}


@pytest.fixture
def cleared(monkeypatch):
    """A function that substitutes an environment, clears it and returns it."""

    def clear(variables):
        monkeypatch.setattr(os, "environ", dict(variables))
        monkeypatch.setattr(shell_variables, "removed", {})
        shell_variables.clear()
        return os.environ

    return clear


def test_only_the_listed_variables_stay(cleared):
    kept = dict.fromkeys(["LEASELIB_TEST_REDIS_URL", "HOME", "LD_PRELOAD", "PYTHON_GIL", "WINEPREFIX"], "value")
    environment = cleared(SHELL | kept)
    assert kept.items() <= environment.items()
    assert not SHELL.keys() & environment.keys()


def test_path_keeps_the_folders_that_can_be_searched(cleared, tmp_path):
    assert cleared({"PATH": f"/nonexistent{os.pathsep}{tmp_path}"})["PATH"] == str(tmp_path)


def test_child_process_keeps_what_its_test_has_set(cleared):
    of_child = cleared(SHELL) | {"FLASK_DEBUG": "1"}
    assert cleared(of_child) == of_child


def test_only_our_ci_can_pass_warning_filters(cleared):
    assert "PYTHONWARNINGS" not in cleared({"PYTHONWARNINGS": "error", "CI": "true"})
    assert "PYTHONWARNINGS" in cleared({"PYTHONWARNINGS": "error", NO_DEPRECATIONS_VARIABLE: "1"})


def test_download_of_a_server_uses_the_proxy(cleared, tmp_path):
    cleared(SHELL | {SERVERS_VARIABLE: str(tmp_path)})
    with mock.patch("subprocess.run") as run:
        missing_servers._install_once("redis-newest")
    assert run.call_args.kwargs["env"]["https_proxy"] == SHELL["https_proxy"]


SAMPLE_TEST = f"""
import os, time
import prometheus_client.values, psycopg, pytest

AT_IMPORT = set(os.environ)

@pytest.mark.slow
def test_sample():
    assert not AT_IMPORT.intersection({list(SHELL)})
    assert "PYTEST_ADDOPTS" not in os.environ
    assert "ODD" not in time.tzname
    assert prometheus_client.values.ValueClass is prometheus_client.values.MutexValue
    libpq_defaults = {{option.keyword: option.val for option in psycopg.pq.Conninfo.get_defaults()}}
    assert libpq_defaults[b"sslmode"] == b"prefer"
"""


@pytest.mark.slow
@pytest.mark.system
@pytest.mark.parametrize("workers", ["0", "1"])
def test_pytest_clears_the_variables_before_libraries_read_them(tmp_path, workers):
    (tmp_path / "test_sample.py").write_text(SAMPLE_TEST)
    environment = os.environ | SHELL | {"PYTHONPATH": str(PROJECT_ROOT), "PYTEST_ADDOPTS": "--slow --stores=memory"}
    del environment[shell_variables.CLEARED_VARIABLE]
    command = [sys.executable, "-m", "pytest", "-p", "tests.conftest", "-p", "no:django", "-n", workers]
    result = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True)
    assert "1 passed" in result.stdout, result.stdout + result.stderr
