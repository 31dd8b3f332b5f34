"""What only the CLI, the dashboard and the metrics read. No instance imports this package."""
