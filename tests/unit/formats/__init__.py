"""Tests of leaselib._formats."""
