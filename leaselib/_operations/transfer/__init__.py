"""Move jobs between stores as JSON Lines.

`exporting` turns a store's records into `items`, and `codec` writes each item as one line. `reading` validates a file
and yields its items again, and `importing` creates in another store what `job_import` finds missing there.

A *restore* is the import of a backup. Jobs may have run since that backup, so `restoring` holds their work as *in
doubt*, and `reviewing` lets an operator release or drop that work. `merging` handles the jobs that an emptied store has
created again.
"""
