"""The pages that show, rerun and dismiss missing work."""
