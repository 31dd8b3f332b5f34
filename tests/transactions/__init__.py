"""Jobs and outcomes that commit or roll back with the application's own transactions."""
