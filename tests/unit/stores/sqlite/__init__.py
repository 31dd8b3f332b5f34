"""Tests of SQLiteStore's checks and errors."""
