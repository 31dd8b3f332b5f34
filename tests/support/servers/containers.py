"""Run a server from an official Docker image, for machines that have no server installed."""

import contextlib
import functools
import gc
import warnings
from collections.abc import Iterator

import pytest

from tests.support.programs import INSTALL_HINTS, skip_missing
from tests.support.servers.ports import free_port


@functools.cache
def docker_is_running() -> bool:
    """Return whether a Docker daemon answers."""
    import docker

    with warnings.catch_warnings():
        # The client leaks its socket if it cannot connect. Collect it here, or the warning would fail a later test.
        warnings.simplefilter("ignore", ResourceWarning)
        with contextlib.suppress(docker.errors.DockerException, OSError):
            docker.from_env().close()
            return True
        gc.collect()
    return False


@contextlib.contextmanager
def container_port(image: str, port: int, *, program: str, environment: dict[str, str] | None = None) -> Iterator[int]:
    """Start a container and yield the loopback port that leads to its `port`.

    If Docker or the image is unavailable, skip the test and say how to install `program` instead.
    """
    import docker

    if not docker_is_running():
        skip_missing(program)
    host_port = free_port()
    with contextlib.ExitStack() as cleanup:
        try:
            client = docker.from_env()
            cleanup.callback(client.close)
            container = client.containers.run(
                image,
                detach=True,
                remove=True,
                environment=environment,
                ports={f"{port}/tcp": ("127.0.0.1", host_port)},
            )
        except (docker.errors.DockerException, OSError) as error:
            pytest.skip(
                f"Docker cannot pull or start {image}: {error}. To install {program} instead: {INSTALL_HINTS[program]}"
            )
        cleanup.callback(container.kill)
        yield host_port
