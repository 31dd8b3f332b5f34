"""A site and its jobs survive a release of their host that changes a private name."""
