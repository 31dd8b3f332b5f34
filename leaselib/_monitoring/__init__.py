"""Views of a store, and the background scan that reports overdue jobs and cleans up.

The views, such as `overview`, `listing` and `history`, only read. The scan also writes: `overdue` records what it has
reported, `housekeeping` hides and deletes jobs, and `scan` saves their progress.
"""
