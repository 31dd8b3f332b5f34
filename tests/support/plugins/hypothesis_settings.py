"""Configure Hypothesis. This is a plugin, so that a run without Hypothesis can turn it off."""

from hypothesis import HealthCheck, settings

# A slow example indicates a busy machine, not a bug.
settings.register_profile("no deadline", settings.default, deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.load_profile("no deadline")
