"""What the records of `_leases` mean for jobs: their definitions, instances, pauses, tries and requested runs.

This package performs no I/O. The docstring of `_leases` lists the types that hold a job and its runs.
"""
