"""The kinds of claim, and how claims are sent."""
