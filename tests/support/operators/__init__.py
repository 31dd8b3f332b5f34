"""Use the CLI, the dashboard, repairs and exports as an operator does."""
