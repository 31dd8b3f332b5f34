"""Tests of PostgresStore that need no server."""
