"""Tests of leaselib._leases.formats."""
