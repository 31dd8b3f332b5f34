"""Stress tests of the real threaded runtime, driven through the public `Scheduler` API.

`scenarios` derives jobs and faults from a seed. `program` runs them in a child process in which `virtual_threads` has
replaced locks and clocks: every timeout expires without real waiting, and every lock operation can be delayed. `checks`
evaluates the result. The load on the machine has no influence on it.

Pass `--effort N` to pytest to run N times as many seeds.
"""
