"""What a pause does to the slots and runs of running instances."""
