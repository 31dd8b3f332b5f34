"""The settings that the Django guide shows."""

import django

from tests.docs import pages


def mail_settings(host, port):
    """Return the page's settings for the installed version."""
    settings = pages.example("django.md", "MAILERS")
    if django.VERSION >= (6, 1):
        return f"{settings}MAILERS['default']['OPTIONS'].update(host={host!r}, port={port})"
    changes = ["EMAIL_TIMEOUT = 10"]
    if django.VERSION < (6, 0):
        changes.append('ADMINS = [("Ops", "ops@example.com")]')
    assert all(change in pages.read("django.md") for change in changes)
    return "\n".join([settings, "del MAILERS", f"EMAIL_HOST, EMAIL_PORT = {host!r}, {port}", *changes])
