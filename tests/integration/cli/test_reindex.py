"""`reindex`, whose former name an operator may take for the repair of missing work."""

from contextlib import closing

import pytest

from leaselib import Every, open_store
from leaselib.cli import main


@pytest.mark.parametrize("command", ["reindex", "repair"])
def test_both_names_rebuild_the_indexes_and_point_to_rerun(tmp_path, capsys, command):
    url = f"sqlite:///{tmp_path}/jobs.db"
    with closing(open_store(url)) as store:
        store.put_job("sync", "sync", Every(hours=1))
    assert main([command, url]) == 0
    output = " ".join(capsys.readouterr().out.split())
    assert "Rebuilt the indexes of 1 job." in output
    assert f"rerun {url} --missing`" in output
