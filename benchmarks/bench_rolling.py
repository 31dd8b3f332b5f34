"""Count how often a rolling deploy of three instances cuts a long job off twice, or leaves it unfinished.

    python benchmarks/bench_rolling.py [--rounds 1] [--journals FOLDER]

README.md describes the method.
"""

import argparse
import os
import random
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from failover import trials
from failover.programs import ROLLING_JOBS, record
from failover.results import Case, Journal, Results, rolling_table
from harness.common import positive, require_packages

CASES = [Case("rolling", "leaselib", "defaults"), Case("rolling", "procrastinate", "cautious")]
OLD_INSTANCES = ("a", "b", "c")
GAP_RANGE_S = (27, 33)
"""The time between two replacements. Exactly 30 s would always meet the libraries' 30 s timeouts at the same point."""
ROUNDS = 12
STAGGER_S = 8


class RollingTrial(trials.Trial):
    """Three instances of one library, which are replaced in random order."""

    def run(self, phase_s: float) -> None:
        (self.folder / "go").touch()
        for name in OLD_INSTANCES:
            self.start(name)
        if any(map(Journal(self.folder).times, ROLLING_JOBS)):
            raise RuntimeError("A job started before all instances. The machine is too busy: raise --stagger.")
        self.wait_for("the jobs started", lambda journal: all(map(journal.times, ROLLING_JOBS)))
        time.sleep(phase_s)
        self.deploy(random.Random(phase_s))  # The setups of one round get the same order and gaps.
        self.wait_for("the jobs ended", lambda journal: journal.is_decided(time.time(), ROLLING_JOBS), interval_s=2)
        record("end", folder=self.folder)

    def deploy(self, rng: random.Random) -> None:
        """Start each replacement and then stop its old instance, without waiting for the previous one to exit."""
        due, stops = time.monotonic(), []
        with ThreadPoolExecutor(len(OLD_INSTANCES)) as pool:
            for name in rng.sample(OLD_INSTANCES, len(OLD_INSTANCES)):
                time.sleep(max(0, due - time.monotonic()))
                self.start(f"new-{name}")
                record("load", os.getloadavg()[0], self.folder)
                record(f"stop-{name}", folder=self.folder)
                stops.append(pool.submit(self.stop, self.instances.pop(name)))
                due += rng.uniform(*GAP_RANGE_S)
        for stop in stops:
            stop.result()


def compare(rounds: int, journals: Path | None, stagger_s: float) -> Results:
    """Deploy each setup once per round."""
    return trials.compare(rounds, journals, CASES, stagger_s, RollingTrial)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=positive, default=ROUNDS)
    parser.add_argument("--stagger", type=float, default=STAGGER_S, help=trials.STAGGER_HELP)
    parser.add_argument("--journals", type=Path, help=trials.JOURNALS_HELP)
    options = parser.parse_args()
    require_packages(["procrastinate"])
    print(rolling_table(compare(options.rounds, options.journals, options.stagger)))


if __name__ == "__main__":
    main()
