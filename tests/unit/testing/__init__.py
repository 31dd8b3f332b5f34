"""Tests of leaselib.testing."""
