"""Derive the profiles of a cluster's jobs from the options that the test gave, and not from what the instances did."""

from collections import defaultdict
from dataclasses import replace

from leaselib import At
from leaselib._jobs.config.options import JobOptionsDict, job_options
from tests.support.history import JobProfile
from tests.support.history.audit import UNLIMITED_MS


class Profiles:
    """The options of each job in code and of each handler, as every instance has registered them."""

    def __init__(self):
        self._options_by_job = defaultdict(list)
        self._options_by_handler = defaultdict(list)

    def record(self, job, scheduler_options):
        """Remember an entry of the `jobs` of `instance_program`, which is a job in code or a handler."""
        merged = {**scheduler_options, **job}
        options = {name: value for name, value in merged.items() if name in JobOptionsDict.__annotations__}
        recorded = self._options_by_handler if job.get("handler") else self._options_by_job
        recorded[job["name"]].append(options)

    def by_job(self, store):
        """Return the profiles of the jobs in code, and of the store's jobs whose handler was recorded."""
        profiles = {name: JobProfile.of(map(job_options, variants)) for name, variants in self._options_by_job.items()}
        for handler, variants in self._options_by_handler.items():
            for job in store.find_jobs(handler=handler):
                profiles[job.name] = _stored_profile(job, variants)
        return profiles


def _stored_profile(job, handler_variants):
    """Return the profile of a stored job's last definition. Its own options override those of its handler."""
    profile = JobProfile.of(job_options({**inherited, **job.options}) for inherited in handler_variants)
    if isinstance(job.schedule, At):  # A one-off runs however late it is. L18 covers one that has a limit.
        return replace(profile, late_ms=UNLIMITED_MS, max_late_ms=UNLIMITED_MS)
    return profile
