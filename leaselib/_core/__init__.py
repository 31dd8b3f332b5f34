"""The core: every decision of one instance. No clock, no thread, no I/O; a simulation runs these very objects.

A slot's way, from its due time to its handler and back:

1. `Core.tick` finds that a job's slot is due, and puts a `Want` into `Core.ready`.
2. `Core.trip` makes a claim of it as soon as a worker is free, together with whatever else waits to be said.
   `Core.claim` draws its token, which is the attempt's from then on.
3. A thread of `leaselib._engine`, a worker's or the scheduler's, carries all that to the store in one trip, and hands
   the answers to `Core.answered`; each `Ask` gets its own.
4. `Core.won` gives the attempt to a worker, which runs the handler. `Attempts.ended` puts its last word on the next
   trip, which carries the next claim too.

| module | decides |
| --- | --- |
| `jobs` | with which slot a job begins, and which unfinished runs of others it takes over then |
| `slots` | has `Core`: which slot of which job is due, which claims are made, and what their answers mean |
| `backups` | which runs of others nobody is at work on any more |
| `attempts` | what becomes of a won run: heartbeats, its own deadline, its last word |
| `steering` | what people's acts on the board mean here, and what this instance tells of itself |
| `contact` | whether the store can be reached, what time it is there, and what waits on each lane |

Every method is told the time: `now`, in milliseconds on the boot clock. What is to be done goes out through a `Port`.
Whoever calls holds the instance's lock.
"""

from __future__ import annotations

from leaselib._core.attempts import Attempt
from leaselib._core.contact import Ask, Contact, Lane, Port
from leaselib._core.jobs import Crew, Job, Want
from leaselib._core.slots import Core

__all__ = ["Ask", "Attempt", "Contact", "Core", "Crew", "Job", "Lane", "Port", "Want"]
