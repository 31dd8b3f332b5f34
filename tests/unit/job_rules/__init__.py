"""Tests of leaselib._jobs."""
