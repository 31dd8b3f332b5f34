"""Calls the functions of `Scheduler.on_problem`, once for each problem across all instances.

| module | question |
| --- | --- |
| `texts` | Which events need an operator, and what does the alert say? |
| `policy` | Is an alert sent now, later or not at all? |
| `ledger` | What have the other instances sent, or left unsent? |
| `owners` | Which program sends it, if several share the store? |
| `delivery` | Which thread calls the functions? |
"""
