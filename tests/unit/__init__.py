"""Tests that need no server or child process. The layout mirrors the package."""
