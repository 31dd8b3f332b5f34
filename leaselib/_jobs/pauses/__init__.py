"""What a pause means.

`effects` decides what it does to a job's slots, and `plans` how it changes a job's record. `entries` reads the pauses
of handlers and of all jobs, which are in no record.
"""
