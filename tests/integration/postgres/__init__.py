"""Tests of PostgresStore against real servers."""
