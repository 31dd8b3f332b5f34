"""Shift or freeze the clocks of processes, and run real threads on virtual time."""
