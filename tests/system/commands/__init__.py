"""Commands, functions and crontabs in real processes."""
