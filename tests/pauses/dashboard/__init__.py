"""Pauses in the dashboard."""
