"""Build jobs, runs, arguments and errors by hand, without starting an instance."""
