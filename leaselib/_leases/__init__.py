"""The lease rules as pure functions, with the records and requests that they work on. This package performs no I/O."""
