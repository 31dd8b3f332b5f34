"""Tests of leaselib._system.hosts that need no real server. `system/host_safety` runs those."""
