"""Stress a SQLite file with application writers, several instances, and a job that copies the file in a loop."""

import argparse
import sys
import tempfile
from pathlib import Path

from tests.support.plugins import shell_variables
from tests.support.programs import PROJECT_ROOT
from tests.system.shared_sqlite.runner import PAUSE_S, stress


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.system.shared_sqlite", description=__doc__)
    parser.add_argument("--seconds", type=float, default=600, help="run for this long (default: %(default)s)")
    parser.add_argument("--pause", type=float, default=PAUSE_S, help="pause each writer for this long per row")
    parser.add_argument("--side-files", action="store_true", help="also copy the -wal and -shm files")
    parser.add_argument("--package", type=Path, default=PROJECT_ROOT, help="test the leaselib of another checkout")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as name:
        report = stress(Path(name), options.seconds, options.package.resolve(), options.pause, options.side_files)
        print(Path(name, "log").read_text()[-3000:], end="", file=sys.stderr)
    for figure, value in report.figures.items():
        print(f"{figure}: {value}")
    sys.exit("\n".join(report.problems) or 0)


if __name__ == "__main__":
    shell_variables.clear()
    main()
