"""Tests of leaselib._jobs.missing: what a job's record says about its missing work."""
