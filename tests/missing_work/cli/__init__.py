"""The commands that show, rerun and dismiss missing work."""
