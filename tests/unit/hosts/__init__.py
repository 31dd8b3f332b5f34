"""Tests of leaselib._hosts that need no real server. `system/host_safety` and `system/private_names` run those."""
