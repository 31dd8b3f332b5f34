"""Let a scheduler's changes of stored jobs follow Django's transaction, or Flask-SQLAlchemy's session.

The rule: in a transaction, a call that changes a stored job is checked at once, and waits for the commit. If the store
is the transaction's database, the change is the transaction's *last write*. Otherwise, it is written just after the
commit. Without a commit, it is never written. Until then, only that transaction's reads see the change.

| module | job |
| --- | --- |
| `calls` | Carry out each call of a scheduler. Start here |
| `tries` | Do the same for the actions on many waiting tries |
| `pausing` | Pause or resume at once, even a job whose changes wait |
| `checkpoints` | Let a checkpoint wait too |
| `routing` | Decide whether a call waits, joins a transaction or writes at once |
| `hosts` | Find the open transactions of Django and Flask |
| `deferring` | Check a change, and leave it for the commit |
| `changes` | A change that waits, and the one update that a job's changes add up to |
| `journal` | Keep the changes in the host's list of commit callbacks, and read them back |
| `writing` | Write changes, before or after the commit |
| `rollbacks` | Undo the changes of a Django test |

The two hosts are `_system.hosts.django.transactions` and `_system.hosts.flask_sessions`.
"""
