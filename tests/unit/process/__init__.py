"""Tests of leaselib._process that need no child processes."""
