"""`subprocess=True`, with real workers and children."""
