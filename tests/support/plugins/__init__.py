"""Configure pytest: tiers, warnings, retries, the environment, and the checks after each test."""
