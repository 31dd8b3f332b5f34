"""Deliberate bugs, which show that the tests detect what they are meant to detect.

`bugs` is the table: each entry is a change to the product and the detectors that must notice it. `table` defines its
entries, `detectors` their detectors, and `test_bugs` runs every pair.
"""
