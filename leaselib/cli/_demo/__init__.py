"""The failover demo: `application` is what each instance runs, `scenario` kills them, `checks` verifies the result."""
