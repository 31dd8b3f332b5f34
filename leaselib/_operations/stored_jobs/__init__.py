"""Jobs whose definitions are in the store instead of in code.

| module | job |
| --- | --- |
| `editing` | Put and delete jobs. Start here |
| `put_planning` | Decide how a put or a deletion changes the record, without I/O |
| `enqueuing` | Put a one-off under a new name, in or after the caller's transaction |
| `after_commit` | Try a put or a deletion inside Django's transaction, and write it after the commit |
| `waiting_changes` | Find the changes that wait for that commit, and keep other actions from overtaking them |
| `separate_writes` | Write jobs outside the caller's transaction, with batches and retries |
| `rollbacks` | Undo the changes of a Django test |
| `open_transactions` | Warn about a Django transaction that a write does not wait for |
| `deleting` | Write deletions, and name the missing work that goes with them |
| `job_search` | Read jobs back, and find them |
| `later_tries` | Keep `retry_later` from running a cancelled one-off again |
"""
