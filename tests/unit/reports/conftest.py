from tests.unit.monitoring.conftest import records  # noqa: F401
