"""Stored records, store requests and the lease rules. This package performs no I/O."""
