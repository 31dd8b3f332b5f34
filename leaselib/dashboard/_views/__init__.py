"""Functions that turn query results into HTML. They reach the store only through `Forms.token_for`, for CSRF tokens.

All links are relative, so pages work under any URL prefix. A `data-key` attribute identifies an element across
automatic refreshes; see `static/live.js`.
"""
