"""Tests of the background scan: overdue jobs, expiry and tidying."""
