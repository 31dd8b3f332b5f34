"""The dashboard for tests that are not about the permission to view it."""

import leaselib.dashboard


def dashboard(*arguments, **options):
    """Create a dashboard whose visitors have all logged in, like that of `leaselib dashboard --no-token`."""
    app = leaselib.dashboard.dashboard(*arguments, **options)
    app._is_logged_in = lambda _: True
    return app
