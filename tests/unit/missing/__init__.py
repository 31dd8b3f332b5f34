"""Tests of leaselib._missing: what a job's record says about its missing work."""
