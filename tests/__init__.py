"""The leaselib test suite."""
