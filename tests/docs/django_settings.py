"""The settings that the Django guide shows."""

from tests.docs import pages


def mail_settings(host, port):
    """Return the page's settings, with another server."""
    settings = pages.example("django.md", "MAILERS")
    return f"{settings}MAILERS['default']['OPTIONS'].update(host={host!r}, port={port})"
