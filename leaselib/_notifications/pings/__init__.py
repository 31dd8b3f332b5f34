"""HTTP pings to a monitoring service. `sending` has the threads, `backlog` the order, and `request` one ping."""
