"""The stored formats that no lease rule reads, with their public views. This package performs no I/O.

| module | what it stores |
| --- | --- |
| `entries` | The entry table, in which the next five are kept |
| `audit` | The audit log |
| `presence` | What each instance reports about itself |
| `progress` | What a handler reports about its run |
| `tallies` | How many runs of each handler an instance has ended, and when |
| `restores` | How far the last restore has got, and when the store last lost data |
| `limits` | A handler's `concurrency` and `rate`, and which instance has its turn |
| `checkpoints`, `diagnostics` | A run's checkpoint, result, traceback and log records |
| `argument_types` | The arguments that JSON lacks |
| `hints` | Nothing: a hint only passes through the store, from a web process to the dedicated workers |
| `decoding` | Nothing: it checks the values that were read from a store |

Instances of different releases share these formats, so JSON keys and array orders must never change. The formats of a
job's record and of a run are in `_leases`, and that of an export is in `_operations.transfer`. A job's definition is in
`_jobs.definitions.registry`, and the entries of pauses are in `_jobs.pauses.entries`. An entry that serves a single
task, such as an alert or the progress of a scan, is defined with that task.
"""
