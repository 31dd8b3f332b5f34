"""Work that happens once: stored one-offs, and the requested runs and later tries of any job."""
