"""Transactions on the application's own connection to the store's SQLite file."""
