"""Tests of leaselib._monitoring.reports."""
