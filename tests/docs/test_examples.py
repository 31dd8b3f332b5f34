"""The examples run as written and do what their pages say."""

import asyncio
import sqlite3
from contextlib import closing

import pytest

from leaselib import open_store
from tests.docs import pages
from tests.support.servers import postgres_servers

RUN_EXAMPLE = ("tests.docs.run_example", "example.py")


def standalone_examples():
    """Yield the examples that need no setup. Those with a file name or a database have their own tests."""
    for page in pages.PAGES:
        if page in pages.API_PAGES or page.name == "idempotency.md":
            continue
        for number, block in enumerate(pages.code_blocks(page), start=1):
            if pages.file_name(block) is None:
                marks = () if page == pages.README else pytest.mark.slow
                yield pytest.param(block, id=f"{page.stem}-{number}", marks=marks)


@pytest.mark.slow
def test_no_example_is_missed_because_of_its_language_tag():
    assert len(list(standalone_examples())) >= 8
    languages = {"python", "shell", "console", "bat", "sql", "text", "nginx", "ini", "yaml"}
    for page in pages.PAGES:
        assert pages.block_languages(page) <= languages, page


def test_readme_example_has_at_most_ten_lines():
    assert len(pages.example(pages.README, "Jobs(app)").splitlines()) <= 10


@pytest.mark.slow
@pytest.mark.system
@pytest.mark.parametrize("block", list(standalone_examples()))
def test_example_runs_as_a_script(project, block):
    project.write("example.py", block)
    assert "Traceback" not in project.run(*RUN_EXAMPLE)


@pytest.mark.system
@pytest.mark.slow
def test_long_job_runs_as_a_script(project):
    project.write("example.py", pages.example("long-jobs.md", "worker.py"))
    assert "Importing order 9 in attempt 1" in project.run(*RUN_EXAMPLE)


@pytest.mark.slow
@pytest.mark.system
def test_pytest_example_passes(project):
    for block in pages.code_blocks("testing.md"):
        if "autouse" not in block:  # test_task_queues.py runs the eager fixture.
            project.write(pages.file_name(block), block)
    project.environment.update(PYTEST_ADDOPTS="", PYTEST_DISABLE_PLUGIN_AUTOLOAD="1")
    assert "3 passed" in project.run("pytest", "test_jobs.py")


def test_asyncio_recipe_uses_a_connection_of_the_applications_loop(load_example):
    example = load_example(pages.example("servers.md", "run_coroutine_threadsafe"))
    scheduler = example["scheduler"]

    async def run_application():
        loop = asyncio.get_running_loop()
        received, stopping, closed = asyncio.Event(), asyncio.Event(), asyncio.Event()

        async def answer_during_shutdown(reader, writer):
            request = await reader.readline()
            received.set()
            await stopping.wait()
            writer.write(request.upper())
            await reader.read()
            writer.close()
            closed.set()

        def stop():
            loop.call_soon_threadsafe(stopping.set)
            scheduler_stop()

        scheduler_stop, scheduler.stop = scheduler.stop, stop
        async with await asyncio.start_server(answer_during_shutdown, "127.0.0.1", 0) as server:
            application = asyncio.create_task(example["main"](*server.sockets[0].getsockname()))
            await received.wait()
            application.cancel()
            await asyncio.gather(application, closed.wait(), return_exceptions=True)

    asyncio.run(asyncio.wait_for(run_application(), 60))
    with closing(open_store("sqlite:///jobs.db")) as store:
        assert [(run.status, run.result) for run in store.runs("remind")] == [("success", "REMIND\n")]


def successful_slots(url):
    with closing(open_store(url)) as store:
        slots = [run.slot for run in store.runs("book") if run.status == "success"]
    assert slots
    return slots


@pytest.mark.slow
@pytest.mark.system
def test_postgresql_transaction_books_once_per_successful_run(project):
    project.write("example.py", pages.example("idempotency.md", "DATABASE_URL"))
    with postgres_servers.postgres_server() as server:
        project.environment["DATABASE_URL"] = server.url()
        project.run(*RUN_EXAMPLE)
        booked = [slot for (slot,) in server.sql("SELECT slot FROM booking ORDER BY slot DESC")]
        assert booked == successful_slots(server.url())


def test_fencing_sql_rejects_writes_from_earlier_attempts():
    create_table, upsert = pages.code_blocks("idempotency.md", "sql")
    with closing(sqlite3.connect(":memory:")) as connection:
        connection.execute(create_table)

        def write(fence, total):
            """Return the number of affected rows and the stored total."""
            cursor = connection.execute(upsert, {"day": "2026-03-01", "total": total, "fence": fence})
            return cursor.rowcount, connection.execute("SELECT total FROM daily_total").fetchone()[0]

        assert write(fence=5, total=10) == (1, 10)
        assert write(fence=4, total=99) == (0, 10)
        assert write(fence=5, total=11) == (1, 11)
        assert write(fence=6, total=12) == (1, 12)
        assert write(fence=5, total=99) == (0, 12)
