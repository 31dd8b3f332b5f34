"""Tests with real processes: kills, freezes, forks, signals and application servers."""
