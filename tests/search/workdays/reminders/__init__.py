"""The days from seed 6000 on: reminders that use `ctx.retry_later()`, without a flag against sending twice.

Each edit, kill or fault of the network is timed to hit a failing try: just as its handler raises, or just as its next
try has been stored. So is each rejection by the store, which can also begin during the failing call. Deploys, downtimes
and repairs come at any time, and the day ends with one repair.

Further reminders meet commands that name their own time, during or after any of their tries, and are saved again once
they have been sent. Half of the days move to another store before the last repair, and save those reminders there.
"""
