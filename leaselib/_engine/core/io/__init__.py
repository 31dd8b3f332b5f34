"""Queued requests, timers, and what an instance knows about its store."""
