"""Tests of leaselib._hosts that need no real server. `system/host_safety` runs those."""
