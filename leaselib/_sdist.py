"""The setuptools commands that write the metadata and the source distribution. Only setup.cfg refers to this module.

They take the place of a MANIFEST.in and a second README, because the project keeps a fixed set of files at its top
level.
"""

import re
from pathlib import Path

from setuptools.command.egg_info import egg_info
from setuptools.command.sdist import sdist

MANIFEST = (
    "include CHANGELOG.md .pre-commit-config.yaml .python-version",
    "graft .ci",
    "graft benchmarks",
    "graft leaselib/docs",
    "graft tests",
    "global-exclude *.pyc *.db *.db-* *.sqlite3*",
    "prune leaselib/docs/**/.*",  # Environments and caches of the example projects
)

REPOSITORY_ONLY = re.compile(r"<!-- begin repository only -->.*?<!-- end repository only -->", re.DOTALL)
COMMENT = re.compile(r"<!--.*?-->", re.DOTALL)
PICTURE = re.compile(r"<picture>.*?</picture>", re.DOTALL)
RELATIVE_IMAGE = re.compile(r"!\[[^\]]*\]\((?!https?://)[^)]*\)")
RELATIVE_LINK = re.compile(r"\[([^\]]*)\]\((?!https?://)[^)]*\)")
DOCUMENTATION = """## Documentation

leaselib needs Python 3.15 or newer. Once it is installed, `leaselib demo` shows three processes that share a job, of
which one is killed. The source distribution holds the manual in `leaselib/docs`, and the measurements in `benchmarks`.
"""


def index_description(readme: str) -> str:
    """Adapt the README to a package index, which serves none of the files that it links to."""
    text = readme
    for pattern in (REPOSITORY_ONLY, COMMENT, PICTURE, RELATIVE_IMAGE):
        text = pattern.sub("", text)
    text = RELATIVE_LINK.sub(r"\1", text)
    text = re.sub(r"\n{3,}", "\n\n", text)
    return f"{text.rstrip()}\n\n{DOCUMENTATION}"


class PackageMetadata(egg_info):
    """Give the wheel and the source distribution a description that needs no other file."""

    def run(self) -> None:
        # Read the file, not `long_description`. A build may run this command several times, and each run would then
        # append `DOCUMENTATION` again.
        readme = Path("README.md")
        if readme.exists():  # A vendored copy or a container's build context may omit it.
            self.distribution.metadata.long_description = index_description(readme.read_text("utf-8"))
        super().run()


class SourceDistribution(sdist):
    """Include what is needed to run the tests and build the manual."""

    def make_distribution(self) -> None:
        for line in MANIFEST:
            self.filelist.process_template_line(line)
        self.filelist.sort()
        self.filelist.remove_duplicates()
        super().make_distribution()
