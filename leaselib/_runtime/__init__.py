"""The threads and connections that drive the core of a running scheduler."""
