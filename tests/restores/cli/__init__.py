"""Backups in the CLI."""
