"""Move jobs between stores as JSON Lines.

`exporting` turns a store's records into `items`, and `codec` writes each item as one line. `reading` validates a file
and yields its items again, and `importing` creates in another store what `job_import` finds missing there.

`restoring` is the import of a restore, which leaves work in doubt, and `reviewing` is its review. `merging` handles the
jobs that an emptied store has created again.
"""
