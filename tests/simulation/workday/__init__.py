"""A busy day with everything switched on together: backlogs, edits, deploys, two programs, housekeeping and outages.

The instances are real `Scheduler` objects on virtual threads, so a day runs on any store and with any release.

- `plan` derives the programs and actions from a seed, and `program` executes them in a child process.
- `day` reads the child's journal: handler calls, events, clients' calls and what the store recorded.
- `workers` decides when an instance could fairly have started a job, and `checks` evaluates the day.

See `python -m tests.simulation.workday --help`.
"""
