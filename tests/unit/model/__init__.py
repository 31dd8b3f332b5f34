"""Tests of stored values and their encodings."""
