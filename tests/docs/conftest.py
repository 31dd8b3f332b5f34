import pytest

from tests.support.web import Project


@pytest.fixture
def project(tmp_path):
    return Project(tmp_path)


@pytest.fixture
def load_example(tmp_path, monkeypatch):
    """A function that executes an example up to `run_forever()` in an empty directory, and returns its globals."""
    monkeypatch.chdir(tmp_path)

    def load(block, **overrides):
        namespace = {"__name__": "example", **overrides}
        exec(block.replace("scheduler.run_forever()", "pass"), namespace)
        return namespace

    return load
