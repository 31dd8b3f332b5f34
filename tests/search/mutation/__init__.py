"""Deliberate bugs, which show that the tests detect what they are meant to detect.

`bugs` is the table: each entry is a change to the product and the detectors that must notice it. `table` defines its
entries, `detectors` their detectors, and `test_bugs` runs every pair.

To add a bug, use `edit` to replace text in a Python function, in Lua or in SQL, `wrapper` to replace a function, or
`bug` for any other patch. Every invariant needs one. Then run its detectors, or watch it on one seed:

    pytest --release tests/search/mutation -k NAME
    python -m tests.search seeded_core --seed 5 --bug NAME

mutmut, from the `dev` group, finds further gaps. It makes one small change at a time to the Python code of the lease
rules, the core or the runtime. A full run takes hours, and continues if restarted; delete `.mutants` to start over.

    mutmut run "leaselib._engine.core.planner.*"
    mutmut results
    mutmut show NAME

If a user could notice a change that `survived` or has `no tests`, add a test. Code that only `system` or `release`
tests reach also survives, because mutmut leaves those out. To measure branch coverage, which misses child processes:

    coverage run -m pytest tests/unit && coverage report
"""
