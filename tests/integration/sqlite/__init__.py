"""Tests of SQLiteStore against real files."""
