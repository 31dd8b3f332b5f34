"""The suites that search for unknown bugs, and the deliberate bugs that they must find."""
