"""Provide the stores that tests run against, and inspect their keys and tables."""
