"""A busy day with everything switched on together: backlogs, edits, deploys, two programs, housekeeping and outages.

The instances are real `Scheduler` objects on virtual threads, so a day runs on any store and with any release.

- `plan` derives the programs and actions from a seed.
- `program` executes them in a child process, with the calls of `clients`. `world` has the store and writes the journal.
- `evening` ends each day with the bulk repairs.
- `day` reads the journal: handler calls, events, clients' calls and what each write did to a job's record.
- `checks` evaluates the day, together with `ledger`, `work_checks`, `client_checks` and `alert_checks`.
- `workers` decides when an instance could fairly have started a job.

See `python -m tests.simulation.workday --help`.
"""
