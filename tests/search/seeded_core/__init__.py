"""The seeded core: clusters of real coordinators in one thread on virtual time. A seed determines the whole history.

- `generator` derives a `plan` of jobs and faults from a seed; `pairs` enumerates plans with two faults.
- `cluster` executes a plan with `member` instances, a faulty `network`, the `injector` and a recording `store`.
  `real_store` sends the same requests to SQLite, Redis or PostgreSQL.
- `monitor` checks each instance while it runs, and `checks` evaluates the finished history.
- `slow_store` and `rejections` have the plans with a slow or a rejecting store, and their checks.
- `runner` runs many seeds and shrinks failures, and `timeline` prints a history.

To add a fault:

1. Draw it in `generator` from its own random generator. Adding it to `FAULTS` would change every seed's history.
2. Apply it in `injector`, or in `network` if it affects requests. Relax as few invariants as possible for it.
3. Add the situation that it should reach to `branches`, and a bug that only this fault reveals to `mutation`.

See `python -m tests.search seeded_core --help`.
"""
