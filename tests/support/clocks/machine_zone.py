"""Change the local time zone of the test's own process."""

import os
import time
from contextlib import contextmanager
from unittest import mock


@contextmanager
def machine_zone(name):
    try:
        with mock.patch.dict(os.environ, TZ=name):
            time.tzset()
            yield
    finally:
        time.tzset()
