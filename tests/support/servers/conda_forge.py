"""Install test servers from conda-forge: `python -m tests.support.servers.conda_forge`.

This needs neither root nor a conda installation, only the `py-rattler` package.
"""

import argparse
import asyncio
import os
from pathlib import Path

from tests.support.programs import servers_folder

DEFAULT_SERVERS = {"redis-newest": "redis-server 8.*", "postgres-newest": "postgresql 18.*"}
OTHER_SERVERS = {
    "redis-oldest": "redis-server 6.2.*",
    "postgres-oldest": "postgresql 13.*",
    "valkey": "valkey-server 9.*",
}


def install(requirement: str, prefix: Path, platform_name: str | None = None) -> None:
    """Install a conda-forge package and its dependencies into a new environment, by default for this platform."""
    import rattler

    platform = rattler.Subdir(platform_name) if platform_name else rattler.Subdir.current()
    virtual_packages = [] if platform_name else rattler.VirtualPackage.detect()

    async def solve_and_install() -> None:
        packages = await rattler.solve(
            ["conda-forge"], [requirement], platforms=[platform, "noarch"], virtual_packages=virtual_packages
        )
        await rattler.install(packages, prefix, platform=platform, show_progress=False)

    print(f"Installing {requirement} into {prefix}", flush=True)
    asyncio.run(solve_and_install())


def main() -> None:
    parser = argparse.ArgumentParser(description="Install Redis and PostgreSQL from conda-forge for the tests.")
    parser.add_argument("--all", action="store_true", help="also install the other servers that --slow tests")
    parser.add_argument(
        "--into",
        nargs=2,
        metavar=("FOLDER", "REQUIREMENT"),
        help="install one package instead, such as 'python 3.15.*'",
    )
    parser.add_argument("--platform", help="with --into, install for another platform, such as win-64")
    arguments = parser.parse_args()
    if arguments.into:
        folder, requirement = arguments.into
        install(requirement, Path(folder), arguments.platform)
        return
    servers = DEFAULT_SERVERS | OTHER_SERVERS if arguments.all else DEFAULT_SERVERS
    for name, requirement in servers.items():
        install(requirement, servers_folder() / name)


if __name__ == "__main__":
    main()
    # py-rattler's native threads outlive its calls and can crash the interpreter while it shuts down:
    # https://github.com/PyO3/pyo3-async-runtimes/issues/40. The work is done, so skip the shutdown.
    os._exit(0)
