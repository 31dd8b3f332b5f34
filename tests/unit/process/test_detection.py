"""Recognition of web servers and of the threads that keep a program alive."""

import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from leaselib._process import detection


@pytest.mark.parametrize(
    "program", ["/usr/bin/gunicorn", "/env/gunicorn/__main__.py", "waitress-serve", "uwsgi", "mod_wsgi"]
)
def test_web_server_is_recognized_by_its_program_name(program, monkeypatch):
    monkeypatch.setattr(sys, "argv", [program])
    assert detection.is_web_server()


@pytest.mark.parametrize("program", ["/env/bin/celery", "/srv/gunicorn/manage.py", "-c", ""])
def test_other_programs_are_not_web_servers(program, monkeypatch):
    monkeypatch.setattr(sys, "argv", [program])
    assert not detection.is_web_server()


def test_pool_thread_is_recognized_whatever_its_name():
    with ThreadPoolExecutor(1, thread_name_prefix="server") as pool:
        worker = pool.submit(threading.current_thread).result()
        assert worker in detection.pool_threads()
        assert worker not in detection.serving_threads()
