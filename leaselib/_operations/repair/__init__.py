"""Repair missing work: plan the calls for failed and lost slots, and carry out the plan."""
