"""Tests of leaselib._jobs.wording."""
