"""Perform the manual's procedures for a restore, a switch of stores and a rollback."""

import re
from pathlib import Path

import pytest

from tests.system.backups.databases import ExportFile
from tests.system.backups.manual import (
    PAGE,
    heading_of,
    linked_headings,
    run_blocks,
    run_span,
    section,
    steps_of,
    table_row,
)

# A link to a section of the page, and the rest of its sentence up to the next link, which names the URLs to act on.
LINK = re.compile(r"\]\((?:backups\.md)?#([\w-]+)\)([^.\[]*)")
PREFERRING = "Preferring the backup's state of a job"
CHECKING = "Checking the slots since the backup"


def procedure_for(condition):
    _, procedure = table_row("Choosing a procedure", condition)
    (heading,) = linked_headings(procedure)
    return heading


def follow_together(operators, heading, page=PAGE):
    """Have every operator perform each instruction before any of them goes on."""
    steps = steps_of(heading, page)
    assert steps, f"{heading!r} has no steps."
    for step in steps:
        for part in re.split(r"\n +- ", step):
            instruction = " ".join(part.split())
            for operator in operators:
                if operator.applies(instruction):
                    operator.perform(instruction)


class Operator:
    """Follows the manual's numbered steps, and performs each linked step on the URLs that the procedure names.

    A subclass knows the records of its site.
    """

    def __init__(self, **urls):
        self.urls = urls
        self.files = {}  # The operator's own names for the manual's files.
        self.started_url = None
        self.preferred_jobs = []

    def follow(self, heading, page=PAGE):
        follow_together([self], heading, page)

    def conditions(self):
        """Return whether each conditional instruction applies, by its first words."""
        return {}

    def applies(self, instruction):
        if not instruction.startswith(("If ", "To go ")):
            return True
        (applies,) = (applies for words, applies in self.conditions().items() if instruction.startswith(words))
        return applies

    def perform(self, instruction):
        if instruction.startswith("Run `leaselib"):
            run_span(instruction, "leaselib", **self.urls, **self.files)
        if re.search(r"[Dd]elete (the job's|its) line", instruction):
            self._delete_preferred_jobs(Path(self.files.get("current.jsonl", "current.jsonl")))
        if "use `NEW_URL` wherever those steps say `URL`" in instruction:
            self.urls["URL"] = self.urls["NEW_URL"]
            # The caller continues with the step after the one that has led here.
            (caller,) = linked_headings(instruction)
            next_step = int(re.search(r"step (\d+) of", instruction)[1])
            assert PREFERRING in linked_headings(steps_of(caller)[next_step - 2])
            return
        for anchor, rest in LINK.findall(instruction):
            self.perform_linked_step(heading_of(anchor), re.findall(r"`(\w*URL)`", rest))

    def _delete_preferred_jobs(self, file):
        for job in self.preferred_jobs:
            file.write_text(re.sub(rf'.*"name": "{job}".*\n', "", file.read_text()))

    def perform_linked_step(self, heading, names):
        text, urls = section(heading), [self.urls[name] for name in names]
        if heading == "Copy the jobs":
            source, target = urls
            run_blocks(text, import_codes=self.import_codes(), FROM_URL=source, TO_URL=target, **self.files)
        elif heading in ("Freeze", "Resume", "Prevent catch-up"):
            (url,) = urls
            run_blocks(text, STORE=url)
        elif heading == "Delete the orphaned jobs":
            self.delete_orphans(" ".join(text.split()), *urls)
        elif heading == "Reconcile":
            for step in steps_of(heading):
                self.reconcile(" ".join(step.split()), *urls)
        elif heading == "Start everything":
            (self.started_url,) = urls
        else:
            # The tests stop their workers, and check the slots once a worker has run.
            assert heading in ("Stop everything", CHECKING, "Returning to the old store")

    def import_codes(self):
        """Return the exit codes that the import of "Copy the jobs" may have."""
        return (0,)

    def delete_orphans(self, text, url):
        """Delete the jobs whose rows are gone. By default, the site has no rows."""

    def reconcile(self, step, url):
        """Do one step of "Reconcile". By default, the store has missed nothing."""


class RestoreOperator(Operator):
    """Restores a site's store from a backup."""

    def __init__(self, site, database, backup):
        super().__init__(URL=site.url, NEW_URL=f"{site.url}?namespace=restored")
        self.site = site
        self.database = database
        self.backup = backup
        self.has_export_file = isinstance(backup, ExportFile)
        self.has_restored_tables = False
        self.needs_deleted_jobs = False

    def restore_store_that(self, condition):
        self.follow(procedure_for(condition))
        # The site keeps running while deleted jobs are recovered.
        self.site.url = self.started_url or self.site.url

    def conditions(self):
        return {
            "If you have restored your own tables": self.has_restored_tables,
            "If you need jobs that only the backup has": self.needs_deleted_jobs,
            "If you have performed step 7": self.needs_deleted_jobs,
            "If instances have run since the store was emptied": bool(self.preferred_jobs),
            "If a job needs": bool(self.preferred_jobs),
            "If you restored the store": not self.has_export_file,
            "If the backup is an export file": self.has_export_file,
        }

    def perform(self, instruction):
        if instruction.startswith("Set the damaged store aside"):
            self.database.set_aside()
        if self.has_export_file and "Unless the store's backup is an export file" in instruction:
            return
        super().perform(instruction)

    def perform_linked_step(self, heading, names):
        if heading == "Commands for each store":
            assert names == ["URL"]
            self.backup.restore()
        elif heading == "Load the backup":
            assert names == ["BACKUP_URL"]
            if "BACKUP_URL" not in self.urls:
                self.urls["BACKUP_URL"] = self.backup.load_copy()
        elif heading == PREFERRING:
            self.follow(heading)
        else:
            super().perform_linked_step(heading, names)

    def import_codes(self):
        return (0, 1)


def switch_stores(old_url, new_url):
    operator = Operator(OLD_URL=old_url, NEW_URL=new_url)
    operator.follow("Switching stores")
    assert operator.started_url == new_url


def before_release(*values):
    return pytest.param(*values, marks=pytest.mark.release)
