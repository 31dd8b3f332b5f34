"""Tests of leaselib._system.process that need no child processes."""
