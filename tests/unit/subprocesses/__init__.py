"""The parts of leaselib._system.subprocesses that need no process. `system/commands` has the others."""
