"""Read-only views of a store: the job overview and overdue detection."""
