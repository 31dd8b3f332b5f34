"""Perform the manual's procedures for a restore, a switch of stores and a rollback."""

import io
import json
import re
from contextlib import closing, redirect_stdout

from leaselib import open_store
from leaselib._leases.formats.entries import EntryKind
from leaselib._leases.requests import PutEntry
from tests.docs import pages
from tests.restores.backups.databases import ExportFile
from tests.restores.backups.manual import (
    EMPTIED_WITH_TABLES,
    block_commands,
    linked_headings,
    read_pages,
    run_command,
    section,
    steps_of,
    table_row,
)

REVIEW = "Reviewing the work in doubt"
RESTORING = "Restoring the database"


def procedure_for(accident):
    """Return the heading of the procedure that the manual's table gives for an accident."""
    words = "Jobs are missing" if accident in ("Was emptied", "Lacks some jobs") else "You must restore the database"
    (row,) = (line for line in section("Choosing a procedure").splitlines() if line.startswith(f"| {words}"))
    (heading,) = linked_headings(row)
    return heading


def follow_together(operators, heading):
    """Have every operator perform each step before any of them goes on."""
    steps = steps_of(heading)
    assert steps, f"{heading!r} has no steps."
    for step in steps:
        for operator in operators:
            operator.perform(step)


def forget_instances(url):
    """Skip the time for which the instances in a backup that is only seconds old still count as running."""
    with closing(open_store(url)) as store:
        for entry in store.list_entries(EntryKind.INSTANCES):
            store.send_request(PutEntry(EntryKind.INSTANCES, entry.name, ""))


class Operator:
    """Follows the manual's numbered steps. A subclass knows the records of its site."""

    def __init__(self, **words):
        self.words = words  # The operator's own URLs and file names, by the manual's word for each.
        self.dropped = []

    def follow(self, heading):
        follow_together([self], heading)

    def run(self, command, **words):
        assert command in read_pages()
        assert run_command(command, **self.words, **words) == 0

    def perform(self, step):
        step = re.split(r"\n\n(?=\S)", step)[0]  # The last step ends where its section's text continues.
        links = linked_headings(step)
        if "Stop everything" in links:
            self.stop()
        if "Freeze" in links:
            self.run_all(block_commands(section("Freeze")))
        self.run_all(block_commands(step))
        if REVIEW in links:
            self.review()
        if step.startswith("Start everything"):
            self.start()

    def run_all(self, commands):
        for command in commands:
            self.run(command)

    def review(self):
        gone, past, upcoming, changes, _ = steps_of(REVIEW)
        if self.may_drop_gone_jobs():
            self.run_all(block_commands(gone))
        drop_job, release_slot, release_all = block_commands(past)
        rows = [row for row in self.rows() if row["state"] != "upcoming"]
        for row in rows:
            for slot in self.slots_to_release(row):
                self.run(release_slot, JOB=row["job"], SLOT=slot.isoformat())
        self._drop(drop_job, [row for row in self.rows() if row["state"] != "upcoming"])
        self.run(release_all)
        drop_job, release_all = block_commands(upcoming)
        self._drop(drop_job, self.rows())
        self.run(release_all)
        assert self.rows() == []
        assert changes.startswith("Repeat the changes")
        self.repeat_changes()

    def repair(self):
        """Perform the review's last step, which needs a running instance."""
        self.run_all(block_commands(steps_of(REVIEW)[-1]))

    def rows(self):
        with redirect_stdout(io.StringIO()) as output:
            self.run("leaselib review URL --json")
        return json.loads(output.getvalue())["in_doubt"]

    def _drop(self, command, rows):
        for job, row in {row["job"]: row for row in rows if self.is_unwanted(row)}.items():
            self.run(command, JOB=job)
            self.dropped.append(row)

    def stop(self):
        """Stop the site, if it is running."""

    def start(self):
        """Start the site, unless the test does."""

    def may_drop_gone_jobs(self):
        return False

    def is_unwanted(self, row):
        """Return whether the site's records show that work in doubt was done or withdrawn."""
        return False

    def slots_to_release(self, row):
        """Return the slots that were not done, if the rest of a row was."""
        return []

    def repeat_changes(self):
        """Repeat the changes that no backup has."""


class RestoreOperator(Operator):
    """Restores a site's store from a backup. Of several operators, only the first handles the database itself."""

    def __init__(self, site, database, backup, first=None):
        super().__init__(URL=site.url)
        self.site = site
        self.database = database
        self.backup = backup
        self.first = first or self
        self.accident = None
        self.needs_deleted_jobs = False
        self.has_current_jobs = False
        self.copy_url = None

    def restore_store_that(self, accident):
        restore_together([self], accident)

    def perform(self, step):
        is_native = not isinstance(self.backup, ExportFile)
        if "--output current.jsonl" in step:
            self.has_current_jobs = run_command(*block_commands(step), **self.words) == 0
            assert not (self.has_current_jobs and self.accident == "Is unreadable")
        elif "Commands for each store" in linked_headings(step):
            if self is self.first and self.accident == "Is unreadable":
                self.database.set_aside()
            if self is self.first and is_native:
                self.backup.restore()
        elif "| You have |" in step:
            self._restore_what_exists(is_native)
        else:
            if "restore URL backup.jsonl" in step:
                self._find_backup()
            super().perform(step)

    def _restore_what_exists(self, is_native):
        def run_row(label):
            self.run_all(pages.code_spans(*table_row(RESTORING, label)))

        if is_native:
            forget_instances(self.words["URL"])
        if self.has_current_jobs:
            run_row("`current.jsonl` from step 2")
        elif is_native:
            run_row("No such file, but step 3 has restored the store")
        if not is_native and (self.accident != "Is intact" or self.needs_deleted_jobs):
            self._find_backup()
            run_row("Jobs that are still missing, and an export from before the loss")

    def _find_backup(self):
        if isinstance(self.backup, ExportFile):
            self.words["backup.jsonl"] = str(self.backup.file)
            return
        if self is self.first:
            self.copy_url = self.backup.load_copy()
        self.words["backup.jsonl"] = self.first.copy_url + "".join(self.words["URL"].partition("?")[1:])

    def may_drop_gone_jobs(self):
        return self.has_current_jobs and self.accident != EMPTIED_WITH_TABLES and not self.needs_deleted_jobs


def restore_together(operators, accident):
    for operator in operators:
        operator.accident = accident
    follow_together(operators, procedure_for(accident))


def switch_stores(old_url, new_url):
    Operator(OLD_URL=old_url, NEW_URL=new_url).follow("Switching stores")
