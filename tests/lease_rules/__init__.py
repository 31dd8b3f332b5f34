"""The lease rules, with one numbered file for each topic. The name of each test states a rule.

`test_exceptions` has the cases in which leaselib departs from a rule, each with its reason.

- A test that takes `driver` sends requests to a store, and runs on every store.
- A test that takes `job` runs instances on virtual time, once with a job in code and once with a stored job.
- A test of what a handler sees runs a real one in a `Simulation`. One test of `stop()` uses real threads.
- The other tests of instances use a `World` with a job in code, which `spec()` makes due every minute by default.

Unless a test says otherwise, a lease lasts 30 seconds, a heartbeat is sent every 5, and there is no jitter. An
instance's `share` fixes its random delays: 0 gives the shortest, and 1 the longest.

To see these tests notice deliberate bugs, run `pytest --release tests/search/mutation -k LeaseRules`.
"""
