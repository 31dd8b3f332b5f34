"""Views of jobs, and their problems, for the scheduler, its alerts and `reports`.

Start with `overview`, which builds a `JobView` from a job's record and its instances. `phases` gives a job its
one state. `problems` decides what is wrong with a job, and `fleet_problems` what is wrong with all of them.

Only `waiting_tries` leads to writes. Its public class groups jobs by error as the screens do, so it belongs here, and
its methods `run_now` and `cancel` pass those jobs to `_operations`. All other modules only read.

This package uses these terms besides those in the glossary of `docs/architecture.md`:

- A *listing* is a `JobListing`, the object that filters, counts and pages through jobs by way of the store's indexes.
  The listing of a command that runs once is *thorough*: its searches read every job that they have to.
- A *sample* is the first jobs that pass a filter. A sample or a count is *capped* if it has stopped at its limit.
"""
