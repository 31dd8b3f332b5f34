"""Finding and loading jobs, and applying what the planner decides for them."""
