"""The days from seed 7000 on: a store that answers every request, but slowly. The instances have the default lease.

Each day has two long spells. In a spell, either each reply takes 0.5 to 3 seconds, or the store keeps pausing for up to
3 seconds. Runners are killed during long runs, instances are replaced, and a job keeps failing.

The model has no handshakes and no locks. `tests/system/test_slow_store.py` slows the real drivers down.
"""
