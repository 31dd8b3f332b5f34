"""Whole clusters in one thread on virtual time: the decision objects of real instances, a store that is the pure rules.

`plan` draws from a seed what a history is made of, `cluster` carries it out with `member` (an instance), `network`,
`store` and `split`; `checks` has it judged, `shown` puts it in words, `runner` runs many and shrinks those that fail,
`pairs` tries each pair of faults at each step of one run. The instances are those of `tests/harness.py`, so a change
there changes every history. Nothing here starts a thread, sleeps, or reads a clock but to measure itself; the same
seed gives the same history, to the byte. `python -m tests.simulation --help` from the project's root.
"""
