"""Tests of leaselib._reports."""
