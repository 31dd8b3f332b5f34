"""The previous release starts no job that a restore holds, and its withdrawals and new times end the hold."""

import json
import subprocess
import sys
from datetime import UTC, datetime
from decimal import Decimal

import pytest

from leaselib import At, Every, open_store
from leaselib.cli import main
from tests.support.releases import PREVIOUS_RELEASE, extract_release
from tests.system.chaos.runner import STORES, dedicated_store

pytestmark = [pytest.mark.system, pytest.mark.slow]

OLD_PROGRAM = """
import sys, time
from leaselib import At, Scheduler

scheduler = Scheduler(sys.argv[1], poll_interval=0.1, jitter=0)
scheduler.handler("mail")(lambda ctx, price: sys.stdout.write(ctx.job + "\\n"))
store = scheduler.store
with scheduler:
    store.pause()
    store.resume()
    store.pause("held")
    store.resume("held")
    store.delete_job("deleted")
    for name in ("deleted", "moved"):
        store.put_job(name, "mail", At(store.now()), kwargs={"price": 1})
    while not all(store.get_job(name).finished for name in ("deleted", "moved")):
        time.sleep(0.05)
"""


@pytest.fixture(params=STORES)
def url(request, tmp_path):
    with dedicated_store(request.param, tmp_path) as (url, _):
        yield url


def test_previous_release_respects_the_hold(url, tmp_path, capsys):
    with open_store(url) as store:
        kwargs = {"price": Decimal("1.50")}
        for name in ("held", "deleted", "moved"):
            store.put_job(name, "mail", At(datetime.now(UTC)), kwargs=kwargs)
        store.put_job("recurring", "mail", Every(seconds=1), kwargs=kwargs)
        assert main(["export", url, "--output", f"{tmp_path}/jobs.jsonl"]) == 0
        assert main(["restore", url, f"{tmp_path}/jobs.jsonl", "--rewound", "--yes"]) == 0

        root = extract_release(PREVIOUS_RELEASE, tmp_path)
        output = subprocess.check_output([sys.executable, "-c", OLD_PROGRAM, url], cwd=root, text=True, timeout=60)

        assert sorted(output.split()) == ["deleted", "moved"]
        capsys.readouterr()
        assert main(["review", url, "--json"]) == 0
        assert {row["job"] for row in json.loads(capsys.readouterr().out)["in_doubt"]} == {"held", "recurring"}
        assert main(["review", url, "held", "--release"]) == 0
        assert store.get_job("held").next_run_time is not None
        assert store.get_job("held").kwargs == kwargs
