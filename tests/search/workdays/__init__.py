"""A busy day with everything switched on together: backlogs, edits, deploys, two programs, housekeeping and outages.

The instances are real `Scheduler` objects on virtual threads, so a day runs on any store and with any release.

- `plan` derives the programs and actions from a seed.
- `program` executes them in a child process, with the calls of `clients`. `world` has the store and writes the journal.
- `evening` ends each day with the bulk repairs. Before 2.0, every third day uses `rerun --failed` and `--lost`.
- `census` logs the list of missing work as an operator sees it.
- `day` reads the journal: handler calls, events, clients' calls and what each write did to a job's record.
- `checks` evaluates the day, together with `ledger` and the other `*_checks` modules.
- `workers` decides when an instance could fairly have started a job, and `overlaps` whether a slot was truly skipped.

What must hold
--------------

- Whenever the due time passes a slot, that slot has a run, a skip, a loss or a named exemption.
- Each census finds every slot done, listed, dismissed, truly skipped, or dropped with a warning.
- Bulk repairs leave out cancelled and hung work, and do not make the list grow. A cancelled one-off also excludes
  the slots that its job lost while it recurred.
- Each lost or failed slot finally succeeds, and then runs again only if an operator names it.
- Slots wait only for busy threads and for claims that rank higher, and takeovers go first.
- Each run has the requested definition and slot. Overdue alerts are neither false, repeated nor missing.

`tests/support/history/invariants.py` explains the IDs in failure messages.

Seeds
-----

- From 0: busy days with two programs.
- From 1000: also duplicated and held requests, freezes, racing puts and `overlap="allow"`.
- From 2000: one instance, a short history, freezes and outages during runs, and an export and import.
- From 3000: long failures, hangs, cancellations, purges, retention and repeated repairs.
- From 4000: incidents that are timed by the slots. The seed's remainder modulo 4 selects the main one:

  0. An instance crashes in a run, and again after each restart. Its three healthy peers must get most of the runs.
  1. A kill inside a run and a downtime are followed by `run`, `rerun` or a repair. The dead run must block no request,
     one repair must do all the work, and a displaced slot must be listed.
  2. A pause, a new schedule or a deploy comes while a slot waits. The slot must run or be listed, unless a pause comes
     within its jitter.
  3. A rerun hangs. Neither a repair nor `rerun` may repeat the hung call.

- From 5000, even: slots queue up within a long `max_late`, on one to three instances. Each must run or be listed.
- From 5000, odd: an instance with a hung call stalls, usually the only one. A repair must not repeat that call.
- From 6000: one-offs that use `ctx.retry_later()`. `reminders` has their plan, program and checks.
- From 7000: a store that is slow for minutes, or keeps pausing. `slow_store` has these days.

If a seed below 6000 ends in 500 to 599, each outage is replaced by a rejection: a permanent error for every request.

Replaying and comparing
-----------------------

A day replays exactly; see `python -m tests.search workdays --help`.

To show that a refactoring changes no behavior, use `python -m tests.search.compare`. For another store, compare
the output of `--digest` with that for the earlier checkout, given by `--package`. A digest covers every call, event,
claim and write with its virtual time, but no private name and no error text. Each lock operation takes virtual time, so
adding or removing one also changes it.
"""
