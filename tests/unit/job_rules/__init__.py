"""Tests of leaselib._job_rules."""
