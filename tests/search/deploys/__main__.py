"""Play seeds of deploys. A single seed also prints its plan and its events, with times in seconds."""

import argparse
import logging
import pprint

from tests.search.deploys import extra_runs, lagging, overlap_changes, repairs, takeovers
from tests.search.deploys.trial import run_seed
from tests.support.harness import START_MS


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.search deploys", description=__doc__)
    parser.add_argument("--seed", type=int, required=True)
    parser.add_argument("--count", type=int, default=1)
    incidents = parser.add_mutually_exclusive_group()
    for flag, module, subject in (
        ("--extra-runs", extra_runs, "an extra run that is handed over or taken over"),
        ("--lagging", lagging, "an instance that lags behind"),
        ("--overlap-changes", overlap_changes, "a deploy that forbids overlaps"),
        ("--repairs", repairs, "a repair after a downtime"),
        ("--takeovers", takeovers, "a runner that is killed, frozen or stopped"),
    ):
        help_text = f"Play the incidents of {subject}."
        incidents.add_argument(flag, dest="run_seed", action="store_const", const=module.run_seed, help=help_text)
    parser.set_defaults(run_seed=run_seed)
    options = parser.parse_args()
    logging.disable(logging.WARNING)  # The operator's actions log warnings.
    slots = promised = violations = 0
    for seed in range(options.seed, options.seed + options.count):
        trial, outcome = options.run_seed(seed)
        if options.count == 1:
            _print_history(trial)
        for violation in outcome.violations:
            print(violation, flush=True)
        slots += outcome.slots
        promised += outcome.promised
        violations += len(outcome.violations)
    print(f"{violations} violations in {slots} slots, of which {promised} were promised")
    return 1 if violations else 0


def _print_history(trial):
    pprint.pp(trial.plan, width=160)
    events = [(at_ms, name, event) for name, instance in trial.instances.items() for at_ms, event in instance.emitted]
    for at_ms, name, event in sorted(events, key=lambda entry: entry[0]):
        slot = "" if event.slot_ms is None else f"slot {(event.slot_ms - START_MS) / 1000:g}"
        print(f"{(at_ms - START_MS) / 1000:9.3f}", name, event.name, event.job or "", slot, event.reason or "")
