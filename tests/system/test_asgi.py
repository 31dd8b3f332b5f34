"""The page's ASGI application, under a real server."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.ports import free_port
from tests.support.waiting import until
from tests.support.web import Project, examples


@pytest.mark.system
def test_the_lifespan_starts_the_scheduler_and_stops_it(tmp_path: Path) -> None:
    project = Project(tmp_path)
    ((name, text),) = examples("FastAPI, Starlette and other ASGI applications")
    project.write(name, text + "\nscheduler.on('stopped', lambda event: print('all is stopped', flush=True))\n")
    with project.running("uvicorn", "--port", str(free_port()), "main:app") as server:
        assert project.ended_run(f"sqlite:///{tmp_path}/jobs.db", "refresh_prices").status == "success"
        server.terminate()
        until(lambda: server.poll() is not None, "the server has ended")
    assert "all is stopped" in project.output()
    assert "Application shutdown complete" in project.output()
