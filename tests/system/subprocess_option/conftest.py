"""Projects whose worker serves a whole module, and projects for one test."""

from contextlib import ExitStack, closing

import pytest

from tests.support.stores.store_registry import keep_process
from tests.system.subprocess_option.projects import Project


@pytest.fixture(scope="module")
def _served_projects(tmp_path_factory):
    projects = {}
    with ExitStack() as stack:

        def get(host, more_jobs):
            if host not in projects:
                project = Project(tmp_path_factory.mktemp(host), host, more_jobs)
                projects[host] = stack.enter_context(closing(project))
                project.process = stack.enter_context(project.worker())
                keep_process(project.process.pid)
            projects[host].reset()
            return projects[host]

        yield get


@pytest.fixture
def served(_served_projects, request):
    """Return a function that gives a host's project, with the module's `MORE_JOBS` and a running worker."""
    return lambda host: _served_projects(host, getattr(request.module, "MORE_JOBS", ""))


@pytest.fixture
def create(tmp_path):
    """Return a function that creates a project without a worker."""
    with ExitStack() as stack:
        yield lambda *arguments: stack.enter_context(closing(Project(tmp_path, *arguments)))
