"""The recipes that depend on the application's database, on a real server that also holds the store."""

import threading
from contextlib import ExitStack
from types import SimpleNamespace

import pytest
from sqlalchemy import create_engine, event, make_url, text

from leaselib import Scheduler
from tests.docs import pages
from tests.support.servers.postgres_servers import postgres_server
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.system]


@pytest.fixture(scope="module")
def server():
    with postgres_server() as server:
        yield server


@pytest.fixture
def shop(server):
    engine = create_engine(server.url().replace("postgresql:", "postgresql+psycopg:"))
    yield SimpleNamespace(engine=engine)
    engine.dispose()


@pytest.fixture
def start(server, shop, load_example):
    """A function that starts an instance with one job of a recipe. The job is paused, so it runs only on request."""
    with ExitStack() as stack:

        def start(job):
            scheduler = Scheduler(server.url(), heartbeat=0.5)
            page = "retry-blocks.md" if job == "archive_orders" else "recipes.md"
            load_example(pages.example(page, f"def {job}"), scheduler=scheduler, shop=shop)
            for other_job in set(scheduler.jobs) - {job}:
                scheduler.remove(other_job)
            scheduler.pause(job)
            return stack.enter_context(scheduler)

        yield start
    server.sql("DROP SCHEMA leaselib CASCADE")


def ended_run(scheduler, job):
    until(lambda: scheduler.store.runs(job)[0].status != "running", f"the end of {job}", 60)
    (run,) = scheduler.store.runs(job)
    return run.status, run.attempt


@pytest.mark.parametrize("incident", ["none", "failure", "deploy"])
def test_second_job_waits_for_the_first(shop, start, incident):
    steps, statements, may_end = [], [], threading.Event()

    def import_stock(connection):
        steps.append("import begins")
        may_end.wait(60)
        steps.append("import ends")
        if incident == "failure":
            raise ValueError

    shop.import_stock, shop.count_stock = import_stock, lambda connection: steps.append("count")
    importer, counter = start("import_stock"), start("count_stock")
    importer.run_now("import_stock")
    until(lambda: steps, "the import")
    event.listen(shop.engine, "after_cursor_execute", lambda *arguments: statements.append(arguments))
    counter.run_now("count_stock")
    until(lambda: len(statements) >= 2, "a second try to take the lock")
    if incident == "deploy":
        counter.stop()
        counter = start("count_stock")
    may_end.set()
    assert ended_run(counter, "count_stock") == ("success", 2 if incident == "deploy" else 1)
    assert steps == ["import begins", "import ends", "count"]


@pytest.mark.parametrize("shutdown", ["stop", "kill"])
def test_long_job_continues_after_a_restart_of_its_database(server, shop, start, shutdown):
    server.sql("DROP TABLE IF EXISTS archive", "CREATE TABLE archive (id integer)")
    batches, errors = [], []
    is_down, has_ended = threading.Event(), threading.Event()

    def archive_batch(connection, after):
        batches.append(after)
        if after == 4:
            return None
        connection.execute(text("INSERT INTO archive VALUES (:id)"), {"id": after + 1})
        if after == 2:
            is_down.wait(60)
        return after + 1

    shop.archive_batch = archive_batch
    event.listen(shop.engine, "handle_error", errors.append)
    scheduler = start("archive_orders")
    for name in ("success", "failed"):
        scheduler.on(name, lambda _: has_ended.set())
    scheduler.run_now("archive_orders")
    until(lambda: 2 in batches, "the third batch")
    getattr(server, shutdown)()
    is_down.set()
    try:
        until(lambda: len(errors) >= 2, "a lost connection and a refused one")
    finally:
        server.start()
    assert has_ended.wait(60)
    assert ended_run(scheduler, "archive_orders") == ("success", 1)
    assert batches == [0, 1, 2, 2, 3, 4]
    assert server.sql("SELECT id FROM archive ORDER BY id") == [(1,), (2,), (3,), (4,)]


CHECK_OUT_WITHOUT_PERMISSION = """
from types import SimpleNamespace
import django
django.setup()
from django.db import connection
from shop.checkout import check_out, scheduler

def order(number):
    return SimpleNamespace(id=number, save=lambda: connection.cursor().execute(f"INSERT INTO sale VALUES ({number})"))

check_out(order(1))
assert len(list(scheduler.find_jobs())) == 1
connection.cursor().execute("REVOKE ALL ON ALL TABLES IN SCHEMA leaselib FROM shop")
check_out(order(2))
"""


def test_django_saves_an_order_whose_job_cannot_be_stored(project):
    with postgres_server() as server:
        url = make_url(server.url())
        server.sql(f"CREATE ROLE shop LOGIN; GRANT CREATE ON DATABASE {url.database} TO shop")
        server.sql("CREATE TABLE sale (id int); GRANT ALL ON sale TO shop")
        address = {"NAME": url.database, "USER": "shop", "HOST": url.host, "PORT": url.port}
        database = {"ENGINE": "django.db.backends.postgresql", **address}
        project.write("settings.py", f"DATABASES = {{'default': {database}}}\nLEASELIB = {{'DATABASE': 'default'}}\n")
        project.append("settings.py", "INSTALLED_APPS = ['leaselib.integrations.django']")
        project.environment["DJANGO_SETTINGS_MODULE"] = "settings"
        project.write("shop/checkout.py", pages.example("transactions.md", "def check_out"))
        project.write("checks.py", CHECK_OUT_WITHOUT_PERMISSION)
        assert "Order 2 gets no receipt" in project.run("checks.py")
        assert server.sql("SELECT id FROM sale ORDER BY id") == [(1,), (2,)]
