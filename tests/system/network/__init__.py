"""Stores and leases while the kernel drops real packets."""
