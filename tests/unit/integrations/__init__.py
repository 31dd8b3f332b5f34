"""Tests of leaselib.integrations that need no project. `integration/frameworks` has the others."""
