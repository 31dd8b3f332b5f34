"""The parts of the commands package that need no process."""
