"""What every store must do for pauses. The folder's name selects the same stores as in `tests/contract`."""
