"""General helpers that know nothing about leases."""
