"""Store tests that need no server."""
