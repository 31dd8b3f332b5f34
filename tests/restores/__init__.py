"""Backups, `leaselib restore` and `leaselib review`, and stores that have gone back in time."""
