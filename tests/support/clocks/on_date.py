"""Run a command and its children on another date: `python -m tests.support.clocks.on_date DATE COMMAND...`.

The wall clock starts at that date and keeps running. Tests can still step and freeze the clocks of their servers.
This needs Linux and a C compiler.

File times keep the real date. So do statically linked programs, servers in Docker or at a given URL, and processes that
do not inherit the environment. Run pip beforehand, because TLS certificates are not valid on a distant date.
"""

import argparse
import os
import signal
import subprocess
import sys
import time

import pytest

from tests.support.clocks import clock_shim
from tests.support.stores import store_registry


def timestamp(date: str) -> int:
    """Return the Unix time of anything that GNU date understands. The default time zone is UTC."""
    result = subprocess.run(["date", "--utc", f"--date={date}", "+%s"], capture_output=True, text=True, check=False)
    if result.returncode != 0:
        raise argparse.ArgumentTypeError(result.stderr.strip())
    return int(result.stdout)


def environment_at(start_s: int) -> dict[str, str]:
    """Return the environment for a process whose clock starts at this Unix time."""
    library = clock_shim.library()
    own_shift_s = int(os.environ.get(clock_shim.DATE_SHIFT_VARIABLE, "0"))
    real_now_s = int(time.time()) - own_shift_s
    return os.environ | {"LD_PRELOAD": str(library), clock_shim.DATE_SHIFT_VARIABLE: str(start_s - real_now_s)}


def main() -> int:
    parser = argparse.ArgumentParser(description="Run a command and its children on another date.")
    parser.add_argument("date", type=timestamp, help="such as '10 years' or '2041-01-31 23:59', in UTC by default")
    parser.add_argument("command", nargs=argparse.PARSER, help="the program and its arguments")
    arguments = parser.parse_args()
    # Ctrl-C reaches the command too, which needs time to stop its servers. It would inherit SIG_IGN, but no handler.
    signal.signal(signal.SIGINT, lambda *_: None)
    with store_registry.at_session_end:  # This deletes the library.
        try:
            return subprocess.run(arguments.command, env=environment_at(arguments.date), check=False).returncode
        except (pytest.skip.Exception, OSError) as error:
            parser.error(str(error))


if __name__ == "__main__":
    sys.exit(main())
