"""Pauses of jobs, of handlers and of all jobs in every layer: what they stop, how they end and how they are shown."""
