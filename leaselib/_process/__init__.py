"""Process-wide concerns: forks, signals, interpreter exit and host detection."""
