"""What a pause means.

`effects` decides what a pause does to a job's slots, and `plans` how it changes a job's record. `entries` reads the
pauses that are in no job's record: those of handlers, and the global pause. The operations that write pauses
are `_operations.pauses` and `_operations.handler_pauses`.
"""
