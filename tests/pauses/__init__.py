"""Pauses of jobs, of handlers and of all jobs in every layer: what they hold, how they end and how they are shown."""
