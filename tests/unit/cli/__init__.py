"""Tests of the parts of leaselib.cli that need no command line."""
