"""Keep the files of these tests on the disk."""

from tests.support.disk import tmp_path  # noqa: F401
