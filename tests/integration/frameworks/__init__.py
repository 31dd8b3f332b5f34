"""Tests of the framework and monitoring integrations."""
