"""Generate the API reference from the running code: `outline` assigns names to pages, and `render` writes them."""
