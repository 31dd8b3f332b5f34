"""Tests of the pings to monitoring services."""
