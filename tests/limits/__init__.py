"""A handler's `concurrency` and `rate`."""
