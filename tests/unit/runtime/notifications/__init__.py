"""Tests of listeners, the event log, alerts and pings."""
