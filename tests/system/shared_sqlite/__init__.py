"""Stress a SQLite file that leaselib shares with an application, while a job copies that file."""
