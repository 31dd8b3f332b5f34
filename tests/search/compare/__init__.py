"""Show that a change leaves the behavior as it was, by playing the same seeds on the checkout and on a commit.

- `recorder` plays seeds in one tree, with that tree's package and harness, and prints each request, response and event.
- `comparison` runs the recorder in both trees, and finds the first line that differs.

Values are compared by position, so the names of classes and fields do not matter. Neither do the version, the process
ID and the frames of a traceback. These changes do count as differences, although a user would not notice them:

- A request, a response or an event gains a field, or its fields change their order.
- A harness draws other incidents from a seed.
- The code gains or loses a lock operation, which takes virtual time in `workdays`.

The searches use the memory store, and do not reach the dashboard, the frameworks or the delivery of alerts.

See `python -m tests.search.compare --help`.
"""
