"""Random operations on every store, compared with the lease rules."""
