"""The setuptools command that builds the source distribution. Only setup.cfg refers to this module.

It takes the place of a MANIFEST.in, because the project keeps a fixed set of files at its top level.
"""

from setuptools.command.sdist import sdist

MANIFEST = (
    "include CHANGELOG.md .pre-commit-config.yaml",
    "graft .ci",
    "graft benchmarks",
    "graft leaselib/docs",
    "graft tests",
    "global-exclude *.pyc *.db *.db-* *.sqlite3*",
    "prune leaselib/docs/**/.*",  # Environments and caches of the example projects
)


class SourceDistribution(sdist):
    """Include what is needed to run the tests and build the manual."""

    def make_distribution(self) -> None:
        for line in MANIFEST:
            self.filelist.process_template_line(line)
        self.filelist.sort()
        self.filelist.remove_duplicates()
        super().make_distribution()
