"""What leaselib knows about Django, whether or not the project uses `leaselib.integrations.django`.

In this package, a *call* is one call of a handler or listener.

- `commands` recognizes management commands and tests.
- `transactions` finds the open `atomic()` block, which the changes of stored jobs follow.
- `endings` reports a connection's commits and rollbacks.
- `connections` closes the database and cache connections that a call has opened.
- `async_orm` does the same for the thread in which the async ORM runs a call's queries.
- `reset` clears what a call has left on a third-party backend's connection, so that the next call does not see it.
- `wrappers` restores the query wrappers of other packages after such a reset.
"""
