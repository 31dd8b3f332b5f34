"""Read the manual's procedures, and run their commands."""

import os
import re
import shlex
import subprocess
import sys
from pathlib import Path

from leaselib.cli import main
from tests.docs import pages

PAGE = "backups.md"
PAGES = (PAGE, "recovery.md")
EMPTIED_WITH_TABLES = "Was emptied, and your own tables must be restored too"


def read_pages():
    return "\n".join(map(pages.read, PAGES))


def section(heading):
    return re.split(r"\n#+ ", read_pages().partition(f"# {heading}\n")[2])[0]


def table_row(heading, label):
    """Return the other cells of the row that has the label as its first cell."""
    row = re.search(rf"^ *\| {re.escape(label)} \|(.*)\|$", section(heading), re.MULTILINE)
    assert row, f"{heading!r} has no row for {label!r}."
    return row[1].split("|")


def _umask():
    return next(span for span in pages.code_spans(section("Commands for each store")) if span.startswith("umask"))


def backup_commands(label):
    return [_umask(), *pages.code_spans(table_row("Commands for each store", label)[0])]


def restore_commands(label):
    return [_umask(), *pages.code_spans(table_row("Commands for each store", label)[1])]


def copy_commands(label):
    return pages.code_spans(table_row("Loading a copy", label)[0])


def heading_of(anchor):
    headings = re.findall(r"^#+ (.*)", read_pages(), re.MULTILINE)
    (heading,) = (heading for heading in headings if pages.anchor(heading) == anchor)
    return heading


def linked_headings(text):
    return [heading_of(anchor) for anchor in re.findall(r"\]\((?:backups\.md|recovery\.md)?#(.*?)\)", text)]


def steps_of(heading):
    return re.split(r"^\d+\. ", section(heading), flags=re.MULTILINE)[1:]


def run_shell(*commands, programs=None, **variables):
    """Run commands in one shell with the usual umask, until one fails. `programs` is a folder to search first."""
    folders = [programs, Path(sys.executable).parent, *os.get_exec_path()]
    path = os.pathsep.join(str(folder) for folder in folders if folder)
    environment = {**os.environ, "PATH": path, **variables}
    script = " && ".join(commands)
    return subprocess.run(script, shell=True, env=environment, umask=0o022, capture_output=True, text=True, check=False)


def run_command(command, **placeholders):
    """Run a command, and answer yes if it would ask."""
    words = [placeholders.get(word, word) for word in shlex.split(command)[1:]]
    return main([*words, "--yes"] if words[0] in ("restore", "review") or "--missing" in words else words)


def block_commands(text):
    return re.findall(r"^ *(leaselib .*)$", text, re.MULTILINE)
