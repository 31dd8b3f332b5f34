"""Tests of the operations above storage."""
