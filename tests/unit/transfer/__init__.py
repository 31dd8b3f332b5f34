"""Tests of leaselib._operations.transfer: export and import. Those of restores are in `restores`."""
