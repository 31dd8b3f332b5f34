"""An export does not overwrite the backup of a store that has been emptied since."""

import json
from datetime import timedelta

import pytest

from leaselib import At, MemoryStore
from leaselib._leases.records import epoch_ms
from leaselib._operations.transfer.codec import encode_line
from leaselib._operations.transfer.items import Header
from tests.support.operators.transfer import export


@pytest.fixture
def path(tmp_path):
    folder = tmp_path / "backups"
    folder.mkdir()
    return folder / "jobs.jsonl"


def write_export(path, db, after_creation):
    """Write an export whose time is relative to the creation of the store, and return its text."""
    exported_ms = epoch_ms(db.store.ping().epoch) + after_creation // timedelta(milliseconds=1)
    path.write_text(f"{encode_line(Header(exported_ms))}\nthe jobs\n")
    return path.read_text()


def test_export_that_is_older_than_the_store_is_kept_once(cli, db, path):
    backup = write_export(path, db, -timedelta(days=1))
    first, second = (cli("export", db.url, "-o", str(path)) for _ in range(2))
    (kept,) = set(path.parent.iterdir()) - {path}
    assert (first.code, kept.read_text()) == (0, backup)
    assert f"It is kept as {kept}." in first.err
    assert "kept" not in second.err
    assert json.loads(path.read_text().splitlines()[-1]) == {"type": "end"}


@pytest.mark.parametrize(
    "rewrite",
    [
        lambda text: text.encode("utf-16"),
        lambda text: text.encode("utf-32"),
        lambda text: f"\n{text}".encode(),
        lambda text: text.replace("\n", "\r\n\r\n").encode("utf-8-sig"),
        lambda text: text.partition("\n")[2].encode(),
    ],
    ids=["UTF-16", "UTF-32", "blank first line", "blank lines", "no header"],
)
def test_backup_with_a_lost_job_is_kept_in_any_form_that_can_be_imported(cli, db, path, rewrite):
    db.store.ping()
    before_the_loss = MemoryStore()
    before_the_loss.put_job("lost", "remind", At("2090-01-01T00:00:00Z"))
    backup = rewrite(export(before_the_loss))
    path.write_bytes(backup)
    assert cli("import", db.url, str(path), "--dry-run").code == 0
    assert cli("export", db.url, "-o", str(path)).code == 0
    assert [kept.read_bytes() for kept in set(path.parent.iterdir()) - {path}] == [backup]


@pytest.mark.parametrize("content", [None, b"", b"\xff\xfe", b'{"type": "end"}\n', b"[" * 5_000])
def test_any_other_file_is_replaced(cli, db, path, content):
    write_export(path, db, timedelta(0))
    if content is not None:
        path.write_bytes(content)
    assert cli("export", db.url, "-o", str(path)).code == 0
    assert list(path.parent.iterdir()) == [path]
