"""The work that a job is missing: its lost and failed slots. Start here to change how either is recorded.

A job's record shows missing slots under five keys. The store writes the first two when a run ends. That rule is
implemented in Python, Lua and SQL. Two related keys, `lost_at` and `done_until` (see `_leases.metadata`), list no
slots.

| key | holds | added by |
| --- | --- | --- |
| `failed` | whether the latest outcome is a failure | `rules.record_end`; `settling`, for a lost last slot |
| `failures` | the slots of the latest failed runs, including reruns and extra runs | `rules.record_end` |
| `lost` | ranges of lost slots, of old failed ones, and of a stored job's failed ones | `settling`, `old_failures` |
| `skipped` | the latest slot that got no run, and why; see below | `rules.record_skip`, `settling` |
| `request:ID` | a rerun that is queued, is running, or has ended but is not recorded yet | `one_offs.run_requests` |

`skipped` shows missing work only if its reason is `missed` and the schedule has no further slot, as for a one-off.

No single place gives the answer, and a slot can be in several. Other packages therefore follow these steps:

1. `reviewing.review` combines the record with the job's ended runs, and returns a `Review`.
2. To read, `Review.work` returns a `MissingWork`, which has each slot once. To write, `edits` returns the changes.

A slot stops being missing when a run does its work (`successes`), or when it is dismissed or discarded. If leaselib
has to drop a slot, as when the list is full, a warning normally names the slot.

A rerun is a new run with a slot of its own. Its `original_ms` is the slot whose work it does. A failed extra run is not
missing work. A cancelled slot is missing, but a repair omits it. A caller can still rerun that slot by naming it.

| module | question |
| --- | --- |
| `work` | Which slots are missing, and how many? |
| `unsettled`, `settling` | Which slots have neither a run nor a reason for none, and which reason is recorded? |
| `reviewing`, `review`, `known_runs` | What do the ended runs add to that? |
| `edits` | How does a dismissal, a purge, an edit or an import change it? |
| `delays` | Which slots does a pause of all jobs add to it? |
| `doubt` | How does a restore set it aside until a review? |
| `discards` | Which failures does `discard_on` take off the list? |
| `kinds` | Does each slot of this job need a call of its own? |
| `failed_runs` | Which failures are *open*, meaning that their work is still missing? |
| `backlog`, `displaced`, `lost_overlaps` | Which skipped slots were kept from starting, and so are lost? |
| `ranges`, `old_failures` | How are slots added to the ranges, and removed? |
| `successes`, `covering`, `closing` | Which slots and failures does a successful run take off the list? |

Outside this package, only `_engine.core.jobs` may import `ranges`, `old_failures`, `successes`, `covering` or
`closing`, because it records an instance's own runs. `lint-imports` enforces this.

The record says which slots need a rerun, so that the answer survives the deletion of old runs, and an export.

## Changing how a failure is recorded

- The run's error and traceback come from `_jobs/wording/exception_text.py` and from `encode_payload` in
  `_leases/formats/checkpoints.py`. No store needs a change.
- `record_end`, which writes `failed` and `failures`, is a lease rule, so follow the steps in `_leases.rules`. Change it
  in `_leases/rules/jobs.py`, `job_outcome.lua` and `10_common.sql`. If you add a key, follow `_leases.metadata`,
  and also clear the key in each store's purge and in `edits`.
- Which failures still need a rerun is decided in this package, in Python only. To change what is listed, add a function
  to `edits`, and write its result with `update_job`. To ask a new question, follow the steps in `work`.

`pytest tests/search/random_operations -k random_walks` shows whether the stores agree. Then run
`tests/contract/test_job_record.py` and `tests/missing_work`.
"""
