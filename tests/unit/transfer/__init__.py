"""Tests of leaselib._operations.transfer: export, import and restore."""
