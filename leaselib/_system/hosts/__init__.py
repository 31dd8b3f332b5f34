"""What leaselib knows about the *host programs* that it runs in: servers, frameworks and pools.

These modules apply whether or not the application uses `leaselib.integrations`. They normally import a host program's
package only if the application has already done so, and they know nothing about schedulers. Many read undocumented
names, so look here when one of those packages has a new release.

| module | recognizes | changes |
| --- | --- | --- |
| `servers` | any web server, its forks and its load of the application | |
| `gunicorn` | its master and its kinds of worker | `post_worker_init`, `worker_exit`, `--max-requests` |
| `uvicorn` | its server | `Server.shutdown`, `--limit-max-requests` |
| `uwsgi` | its master, its spooler, its gevent loop and whether it has threads | `post_fork_hook`, `atexit` |
| `celery` | a worker that is loading, and whether its pool forks | |
| `gevent` | patched threads | |
| `reloaders` | the debug reloaders of Flask, Django, uvicorn and hypercorn | |
| `process_pools` | the children of multiprocessing, Celery and RQ | |
| `app_threads` | the threads that keep a program alive | |
| `django.commands` | management commands and tests | |
| `django.transactions` | a thread's `atomic()` blocks, and their databases | |
| `django.endings` | | the methods that end a transaction or a savepoint |
| `django.connections`, `django.async_orm` | | a thread's connections; asgiref's executor |
| `django.reset`, `django.wrappers` | | `create_connection`; the state of a third-party backend's connection |
| `flask_commands` | the `flask` command | |
| `flask_sessions`, `sqlalchemy_writes` | the changes, commits and rollbacks of `db.session`; commits in a teardown | |
| `web_requests` | the end of a Django or Flask request | |
| `sqlalchemy_pools` | the size of Flask-SQLAlchemy's pools | |
| `orphaned_queries` | | a setting of the PostgreSQL connections in a job's subprocess |
| `flask_contexts` | | the teardown of the contexts of a handler or listener |
| `alembic` | | the migrations that it generates |

`stack` inspects call stacks for these modules, `internals` guards their use of private names, and `isolation` wraps
each call of a handler or listener. `request_limit` postpones a server's recycling of a worker. `commit_callbacks` is
the interface that `django.transactions` and `flask_sessions` share. `_system.process.role` uses what the modules in the
table recognize to decide whether this process runs jobs.

Wrap each use of an undocumented name in `internals.best_effort`, so that a change of that name costs one feature, but
never the start or a run. `tests/system/host_safety` runs the real programs.
"""
