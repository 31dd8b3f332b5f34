"""Compatibility with programs and data from earlier releases."""
