"""Calls the functions of `Scheduler.on_problem`, once for each problem across all instances.

| module | question |
| --- | --- |
| `texts` | Which events need an operator, and what does the alert say? |
| `stacks` | Where is a hung call waiting? |
| `policy` | Is an alert sent now, later or not at all? |
| `limits` | Has it been reported already, or does a rate limit throttle it? |
| `findings` | Does its problem remain? |
| `outbox` | What has this instance yet to send and to save? |
| `ledger` | What have the other instances sent, or saved but not sent? |
| `owners` | Which program sends it, if several share the store? |
| `budget` | How long does a stopping instance wait for the store? |
| `delivery` | Which thread calls the functions? |
| `watchdog` | Is one of them stuck? |
"""
