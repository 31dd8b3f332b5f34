"""What an instance remembers about its jobs, claims, attempts and threads."""
