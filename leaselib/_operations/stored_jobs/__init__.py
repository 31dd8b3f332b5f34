"""Jobs whose definitions are in the store instead of in code.

| module | job |
| --- | --- |
| `editing` | Put and delete jobs. Start here |
| `put_planning` | Decide how a put or a deletion changes the record, without I/O |
| `enqueuing` | Put a one-off under a new name, in or after the caller's transaction |
| `separate_writes` | Write enqueued jobs outside that transaction, with batches and retries |
| `rollbacks` | Delete the jobs that a Django test has enqueued |
| `open_transactions` | Warn about a job that can start before Django's transaction commits |
| `deleting` | Write deletions, and name the missing work that goes with them |
| `job_search` | Read jobs back, and find them |
| `later_tries` | Keep `retry_later` from running a cancelled one-off again |
"""
