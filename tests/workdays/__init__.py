"""A busy day with everything switched on together: backlogs, edits, deploys, two programs, housekeeping and outages.

The instances are real `Scheduler` objects on virtual threads, so a day runs on any store and with any release.

- `plan` derives the programs and actions from a seed.
- `program` executes them in a child process, with the calls of `clients`. `world` has the store and writes the journal.
- `evening` ends each day with the bulk repairs. `census` logs the list of missing work as an operator sees it.
- `day` reads the journal: handler calls, events, clients' calls and what each write did to a job's record.
- `checks` evaluates the day, together with `ledger` and the other `*_checks` modules.
- `workers` decides when an instance could fairly have started a job.

See `python -m tests.workdays --help`.
"""
