"""Tests of the job overview and overdue detection."""
