"""Unit tests of the schedules package."""
