"""Tests of the public Scheduler and RunContext."""
