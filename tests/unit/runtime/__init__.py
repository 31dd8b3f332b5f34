"""Tests of the threaded runtime."""
