"""Ids for parametrized tests."""

from urllib.parse import quote


def text_id(text: str) -> str:
    """Return a short id for any string: its length and its percent-encoded beginning.

    The id has no backslash. pytest escapes those again when a process collects a test twice, as mutmut does.
    """
    return f"{len(text)}-{quote(text[:12], errors='surrogatepass')}"
