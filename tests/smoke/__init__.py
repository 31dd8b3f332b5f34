"""End-to-end checks of an installation."""
