"""What only the CLI, the dashboard and the metrics read. The scheduler does not import this package.

A *survey* is the limited selection of jobs that is read for `status` and the dashboard's first page, so that neither
reads a large store in full. `survey` reads these jobs, and `summary` arranges them in rows.
"""
