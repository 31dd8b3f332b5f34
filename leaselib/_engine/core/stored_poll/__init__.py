"""Finds the stored jobs that this instance should load. `jobs.loading` then reads and plans them.

| module | question |
| --- | --- |
| `poll` | When is the store asked? It sends the queries of the modules below in one round trip. |
| `due_jobs`, `due_scan` | Which jobs are due soon? The first covers all handlers, and the second one of them. |
| `hinted_jobs` | Which worker looks for a job that a hint has announced? |
| `pause_reading` | Which handlers are paused? |
| `unfinished_jobs` | Which jobs are running, and which have a dead run? |
| `setback` | Which due times are wrong, after the store's clock was set back? |
"""
