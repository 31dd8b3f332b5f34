"""Recognition of web servers and of the threads that keep a program alive."""

import runpy
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from types import ModuleType, SimpleNamespace

import pytest

from leaselib._system.hosts import internals, uwsgi
from leaselib._system.hosts.app_threads import is_foreign_thread, pool_threads, serving_threads
from leaselib._system.hosts.servers import is_web_server
from leaselib._system.process import role


@pytest.mark.parametrize(
    "program", ["/usr/bin/gunicorn", "/env/gunicorn/__main__.py", "waitress-serve", "uwsgi", "mod_wsgi"]
)
def test_web_server_is_recognized_by_its_program_name(program, monkeypatch):
    monkeypatch.setattr(sys, "argv", [program])
    assert is_web_server()


@pytest.mark.parametrize("program", ["/env/bin/celery", "/srv/gunicorn/manage.py", "-c", ""])
def test_other_programs_are_not_web_servers(program, monkeypatch):
    monkeypatch.setattr(sys, "argv", [program])
    assert not is_web_server()


def test_pool_thread_is_recognized_whatever_its_name():
    with ThreadPoolExecutor(1, thread_name_prefix="server") as pool:
        worker = pool.submit(threading.current_thread).result()
        assert worker in pool_threads()
        assert worker not in serving_threads()


@pytest.mark.parametrize(
    ("python", "script", "is_delayed"),
    [
        ("app/../venv/bin/python", "venv/bin/pytest", False),
        ("venv/bin/python", "app/../venv/bin/pytest", False),
        ("link/bin/python", "venv/bin/pytest", False),
        ("app/../venv/bin/python", "app/serve.py", True),
    ],
)
def test_only_a_users_script_waits_for_a_reloader(tmp_path, monkeypatch, python, script, is_delayed):
    (tmp_path / "app").mkdir()
    (tmp_path / "venv/bin").mkdir(parents=True)
    (tmp_path / "venv/bin/python").symlink_to(sys.executable)
    (tmp_path / "link").symlink_to("venv")
    monkeypatch.setattr(sys, "executable", str(tmp_path / python))
    monkeypatch.setitem(sys.modules, "__main__", SimpleNamespace(__file__=str(tmp_path / script)))
    monkeypatch.setitem(sys.modules, "uvicorn", SimpleNamespace())
    assert (role.start_delay_s() > 0) is is_delayed


@pytest.mark.parametrize(("module", "may_run_jobs"), [("__main__", True), ("shop.jobs", False)])
def test_child_of_a_handler_may_start_jobs_except_during_an_import(module, may_run_jobs, monkeypatch, tmp_path):
    monkeypatch.setenv("LEASELIB_ATTEMPT", "1")
    script = tmp_path / "child.py"
    script.write_text("reason = role.disabled_reason()")
    reason = runpy.run_path(str(script), {"role": role}, run_name=module)["reason"]
    assert (reason is None) == may_run_jobs


@pytest.fixture
def warnings(monkeypatch, caplog):
    """A function that returns what has been logged, as if nothing had been reported before."""
    monkeypatch.setattr(internals, "_reported", set())
    return lambda: caplog.messages


def test_program_without_arguments_may_run_jobs(monkeypatch):
    monkeypatch.setattr(sys, "argv", [])
    assert role.disabled_reason() is None


def test_threads_of_the_threading_module_are_not_foreign():
    class _Worker(threading.Thread):
        pass

    timer = threading.Timer(1, int)
    timer.daemon = True
    assert not any(map(is_foreign_thread, [threading.main_thread(), _Worker(daemon=True), timer]))


def test_projects_own_module_named_uwsgi_is_not_the_server(monkeypatch, warnings):
    monkeypatch.setitem(sys.modules, "uwsgi", ModuleType("uwsgi"))
    uwsgi.after_uwsgi_fork(int)
    uwsgi.at_uwsgi_exit(int)
    assert not any([uwsgi.is_uwsgi(), role.is_master(), uwsgi.has_uwsgi_gevent_loop(), *warnings()])
    assert vars(sys.modules["uwsgi"]) == vars(ModuleType("uwsgi"))


def test_uwsgi_without_its_list_of_workers_costs_one_warning(monkeypatch, warnings):
    monkeypatch.setitem(sys.modules, "uwsgi", SimpleNamespace(worker_id=int, masterpid=int))
    assert not role.has_forked_workers()
    assert not role.has_forked_workers()
    assert ["With this version of uWSGI" in warning for warning in warnings()] == [True]
