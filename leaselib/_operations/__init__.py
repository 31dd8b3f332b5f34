"""What applications and operators do to jobs: create, find, pause, reschedule, run, cancel and delete them.

Each operation reads job records, decides in Python and writes with conditional updates. It needs only a `Storage`, not
a running scheduler. The public methods of `Store` delegate to this package and document the behavior.

To add an operator action, write an `Action` subclass or extend one, and add a method to `Store` that calls it.
"""
