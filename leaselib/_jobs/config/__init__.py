"""Validation of job options and handlers."""
