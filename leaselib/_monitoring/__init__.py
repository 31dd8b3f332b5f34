"""Views of a store for the CLI, the dashboard and metrics. This package only reads.

Start with `overview`, which builds a `JobView` from a job's record and its instances.
"""
