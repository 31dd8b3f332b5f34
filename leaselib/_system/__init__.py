"""The process, the program that hosts it, and its children. This package uses no rule about leases or jobs.

| package | concerns |
| --- | --- |
| `subprocesses` | `ctx.run`, `ctx.call` and their guard process |
| `process` | Signals, forks and exit |
| `hosts` | Servers, frameworks and pools |

The guard process imports this file, so it must not import anything.
"""
