"""Tests of leaselib._wording."""
