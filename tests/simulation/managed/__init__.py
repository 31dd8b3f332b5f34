"""Simulated clusters that also have stored jobs, clients and overdue scans.

Clients call the public `Store` methods over the faulty network. The checks compare what they were told with what the
handlers and listeners saw. The seeds in `generator.MANAGED_SEEDS` have such plans.
"""
