"""A scheduler in the lifespan of a FastAPI application, served by uvicorn."""

import pytest

from tests.support.hosts.web import Project
from tests.support.servers.ports import free_port

pytestmark = [pytest.mark.system, pytest.mark.slow]

APPLICATION = """
import asyncio
from contextlib import asynccontextmanager
from fastapi import FastAPI
from leaselib import Scheduler

scheduler = Scheduler("sqlite:///jobs.db")
scheduler.every(minutes=5, name="refresh_prices")(lambda: None)
scheduler.on("stopped", lambda event: print("scheduler stopped", flush=True))

@asynccontextmanager
async def lifespan(app):
    scheduler.start()
    yield
    await asyncio.to_thread(scheduler.stop)

app = FastAPI(lifespan=lifespan)
"""


def test_lifespan_starts_and_stops_the_scheduler(tmp_path):
    project = Project(tmp_path)
    project.write("main.py", APPLICATION)
    with project.running("uvicorn", "--port", str(free_port()), "main:app") as server:
        project.wait_for_success("refresh_prices")
        server.terminate()
        server.wait(20)
    assert "scheduler stopped" in project.output()
    assert "Application shutdown complete" in project.output()
