"""The rules about jobs that no store enforces: what their definitions, instances, pauses, tries and withdrawals mean.

This package performs no I/O. It reads the records of `_leases`, whose docstring lists the types that hold a job.
"""
