"""What instances tell each other through the store: which jobs they have or cannot run, and what they have seen."""
