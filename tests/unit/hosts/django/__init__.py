"""Tests of leaselib._system.hosts.django. `integration/frameworks` has those that run a Django project."""
