"""Tests of the core's decisions on virtual time."""
