"""Run real, threaded schedulers in the test's own process."""
