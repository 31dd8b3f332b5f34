"""Measure how long a new process takes to import leaselib, and to start a scheduler.

python benchmarks/bench_import.py
"""

from __future__ import annotations

import compileall
import subprocess
import sys
from functools import partial
from pathlib import Path

from common import markdown_table, medians, number

ROUNDS = 31
DEPENDENCIES = "import croniter, tenacity"
STATEMENTS = [
    DEPENDENCIES,
    "from leaselib import Scheduler",
    "import leaselib; leaselib.Scheduler('memory://').start()",
]


def time_statement(statement: str) -> dict[str, float]:
    setup = "import sys, time; sys.modules['tornado'] = None"  # tenacity would import it, and inflate the baseline.
    code = f"{setup}; began = time.perf_counter(); {statement}; print(time.perf_counter() - began)"
    output = subprocess.check_output([sys.executable, "-c", code], cwd=Path(__file__).parents[1])
    return {"ms": float(output) * 1000}


def import_table() -> str:
    """Compare leaselib with its required packages."""
    compileall.compile_dir(Path(__file__).parents[1] / "leaselib", quiet=1)  # As an installation does.
    results = medians({statement: partial(time_statement, statement) for statement in STATEMENTS}, ROUNDS)
    rows = [
        [f"`{statement}`", number(figures["ms"]), f"{figures['ms'] / results[DEPENDENCIES]['ms']:.1f}×"]
        for statement, figures in results.items()
    ]
    return markdown_table(["Statement", "Time (ms)", "Relative"], rows)


if __name__ == "__main__":
    print(import_table())
