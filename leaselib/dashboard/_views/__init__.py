"""Pure functions that turn query results into HTML.

All links are relative, so pages work under any URL prefix. A `data-key` attribute identifies an element across
automatic refreshes; see `static/live.js`.
"""
