"""Tests of `Scheduler.on_problem`."""
