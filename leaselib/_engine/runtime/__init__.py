"""The threads that carry out the core's decisions. `engine` gives an overview.

- The *core* is the package `_engine.core`, which decides what to do and performs no I/O.
- An *engine* is the core and the threads of one instance. The *engine lock* guards their state. See `thread_group`.
- The *boot clock* is this machine's monotonic clock, which timers and deadlines use. See `_util.clock`.
"""
