"""Perform the manual's procedures for a restore."""

import re

from tests.system.backups.databases import ExportFile
from tests.system.backups.manual import linked_headings, run_blocks, steps_of, table_row


class Operator:
    """Follows the manual's numbered steps. A subclass knows the records of its site."""

    def __init__(self, site, database, backup):
        self.site = site
        self.database = database
        self.backup = backup
        self.urls = {"URL": site.url, "NEW_URL": f"{site.url}?namespace=restored"}
        self.needs_deleted_jobs = False

    def restore_store_that(self, condition):
        _, procedure = table_row("Choosing a procedure", condition)
        for heading in linked_headings(procedure):
            self.follow(steps_of(heading))

    def follow(self, steps):
        for step in steps:
            if step.startswith("If you need jobs that only the backup has"):
                if self.needs_deleted_jobs:
                    self._recover_from_old_namespace(step)
                continue
            if step.startswith("Set the damaged store aside"):
                self.database.set_aside()
            is_export = isinstance(self.backup, ExportFile)
            restores_store = re.search("restore the (store's )?backup with", step.lower())
            if restores_store and not (is_export and "keep it for step 7" in step):
                self.backup.restore()
            usual, alternative, for_export = step.partition("If the backup is an export file, use these commands")
            if alternative:
                step = for_export.replace("backup.jsonl", str(self.backup.file)) if is_export else usual
            if step.startswith("Load the backup") and "BACKUP_URL" not in self.urls:
                self.urls["BACKUP_URL"] = self.backup.load_copy()
            if reference := re.match(r"Follow steps 1 to (\d)", step):
                (heading,) = linked_headings(step)
                self.follow(steps_of(heading)[: int(reference[1])])
            if step.startswith("Start everything with `NEW_URL`"):
                self.move_to_new_url()
            run_blocks(step, **self.urls)
            self.consult_records(step)

    def _recover_from_old_namespace(self, step):
        run_blocks(step, **self.urls)
        first, last = map(int, re.search(r"Follow steps (\d) to (\d)", step).groups())
        (heading,) = linked_headings(step)
        self.move_to_new_url()
        self.follow(steps_of(heading)[first - 1 : last])

    def move_to_new_url(self):
        self.site.url = self.urls["URL"] = self.urls["NEW_URL"]

    def consult_records(self, step):
        """Do the part of a step that depends on the application's records."""
        raise NotImplementedError
