"""Tests of one store, framework or user interface against the real thing."""
