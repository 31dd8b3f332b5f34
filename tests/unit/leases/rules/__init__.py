"""Tests of the lease rules, without a store."""
