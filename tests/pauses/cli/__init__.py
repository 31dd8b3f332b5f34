"""Pauses in the CLI."""
