"""The entry point for `python -m leaselib`."""

import sys

from leaselib.cli import main

if __name__ == "__main__":
    sys.exit(main())
