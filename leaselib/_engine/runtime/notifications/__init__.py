"""How an instance reports what has happened: listeners, the log, alerts and pings. None of them can delay a run.

    core --> `event_delivery` --> `event_log`, `listeners`
                    |
                    +-----------> `alerts` --> the `on_problem` functions
    a run's start and end ------> `pings`  --> a monitoring service

Events, alerts and the pings of each ping host have a thread of their own, which is a `consumer`.
"""
