"""A site that a test watches until its job runs, and then stops."""

from tests.support.hosts.web import responds
from tests.support.waiting import until
from tests.system.host_safety.lifecycle_programs import LIFECYCLE_PROGRAMS
from tests.system.host_safety.site import Site

PATIENCE_S = 50


class WatchedSite(Site):
    """The project of `lifecycle_programs.py`, with waits that fail at once if its host exits."""

    def __init__(self, folder, style, files):
        super().__init__(folder, style, programs={**LIFECYCLE_PROGRAMS, **files})
        self.environment["WORK_LEFT"] = "0.3"

    def wait_for(self, process, condition, what):
        """Wait for a condition, and fail at once if the host exits first."""
        until(lambda: process.poll() is not None or condition(), what, PATIENCE_S)
        assert condition(), f"The host exited with status {process.returncode} before {what}."

    def wait_until_working(self, process):
        """Wait until the job has begun and the application has answered a request."""
        self.wait_for(process, lambda: self.facts("begun"), "the job began")
        self.wait_for(process, lambda: responds(self.port) and self.facts("response"), "a request was answered")


def stop_during_run(site, command):
    """The guarantee: SIGTERM lets a running job finish."""
    with site.hosted_by(command) as process:
        site.wait_until_working(process)
        process.terminate()
        process.wait(PATIENCE_S)
    return bool(site.facts("finished"))
