"""Run a command with Redis and PostgreSQL on loopback: `python -m tests.support.servers.with_servers COMMAND...`.

The command receives their URLs in the environment. This serves test runs that cannot start servers, as under Wine.
"""

import os
import subprocess
import sys

from tests.support.servers import postgres_servers, redis_servers
from tests.support.stores import store_registry


def main() -> int:
    with store_registry.at_session_end:
        urls = {servers.URL_VARIABLE: servers.session_url() for servers in (redis_servers, postgres_servers)}
        return subprocess.run(sys.argv[1:], env=os.environ | urls).returncode


if __name__ == "__main__":
    sys.exit(main())
