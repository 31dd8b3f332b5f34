"""HTTP pings to a monitoring service. `sending` has the threads, `backlog` the queue, and `request` one ping."""
