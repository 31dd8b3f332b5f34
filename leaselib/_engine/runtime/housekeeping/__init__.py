"""The background scan that one elected instance makes about once a minute.

| module | responsibility |
| --- | --- |
| `overdue` | Finds overdue and blocked jobs, records what it has reported, and then calls `tidying` |
| `tidying` | Hides the jobs that a deploy has dropped, and deletes old requests and entries |
| `expiry` | Deletes the jobs whose retention has ended |
| `sweep` | Indexes the failed slots that an earlier release has left |
| `capacity` | Warns before the store is full |
| `scan` | Bounds the reads and writes of a scan, and saves its progress for the next |
"""
