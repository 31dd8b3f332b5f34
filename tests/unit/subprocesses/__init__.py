"""The parts of leaselib._subprocesses that need no process. `system/commands` has the others."""
