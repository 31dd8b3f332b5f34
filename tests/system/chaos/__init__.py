"""Chaos tests: real processes and servers are killed, frozen and disconnected while they run jobs.

`plan` derives the faults from a seed, `injector` applies them, and `runner` checks the resulting history. A seed fixes
the faults and their order, but not the timing of the processes. See `python -m tests.system.chaos --help`.
"""
