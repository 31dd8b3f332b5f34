"""Tests of leaselib._transfer: export, import and restore."""
