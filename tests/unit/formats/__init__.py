"""Tests of leaselib._leases."""
