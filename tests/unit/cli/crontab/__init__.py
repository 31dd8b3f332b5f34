"""Tests of the crontab parser."""
