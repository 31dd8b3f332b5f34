"""Deploys at the worst moments, for jobs with any valid options, with real jitter, polls and round trips.

What must hold: while some instance is up and has a free thread, each slot runs once. Any other slot runs at most once,
and is listed if it does not. A run is repeated only if its instance ends during an outage, without recording it.

- `plan` derives the jobs, the instances and the interruptions from a seed.
- `trial` runs a plan on the core, and decides which slots were promised.
- `extra_runs` plays incidents in which an extra run changes its runner while a slot waits out its jitter.
- `lagging` plays incidents of its own, in which one instance starts the slots that another has given up.
- `overlap_changes` plays incidents in which a takeover must wait for an older run, after a change of `overlap`.
- `repairs` plays the repair of a downtime, for functions with and without `ctx`.
- `takeovers` plays incidents in which the runner of each kind of run dies, and checks the bound on a takeover.

The seed's remainder modulo 5 adds one complication to the rolling deploys: none, quick restarts, busy threads, store
faults, or a release that changes the jobs' options.

See `python -m tests.search deploys --help`.
"""
