"""Tests of the operations above storage. Those of repairs and dismissals are in `missing_work`."""
