"""A Django or Flask site with one table, behind one interface. The environment of a nested test run describes it."""

import os
from contextlib import contextmanager, suppress

import django
from django.conf import settings
from django.db import connections, transaction
from flask import Flask
from flask_sqlalchemy import SQLAlchemy
from sqlalchemy import event, make_url


class Rollback(Exception):
    pass


class Site:
    def __init__(self):
        self.host = os.environ["SHOP_HOST"]
        self.database_url = make_url(os.environ["SHOP_DATABASE"])
        self.store_url = os.environ["SHOP_STORE"]
        self.is_shared = self.store_url == os.environ["SHOP_DATABASE"]
        self.shares_file = self.is_shared and self.store_url.startswith("sqlite")

    @contextmanager
    def transaction(self, ending="commit", on_commit=lambda: None):
        """Save a row, and end with a commit, a rollback, or the rollback of a savepoint around the whole block.

        `on_commit` is called as soon as the database has committed, before anything else.
        """
        with suppress(Rollback), self.outer_block(on_commit):
            self.execute("INSERT INTO orders (id) VALUES (NULL)")
            if ending == "savepoint":
                with suppress(Rollback), self.inner_block():
                    yield
                    raise Rollback
            else:
                yield
            if ending == "rollback":
                raise Rollback

    def count_rows(self):
        with self.context():
            return self.execute("SELECT count(*) FROM orders")[0][0]


class DjangoSite(Site):
    def __init__(self):
        super().__init__()
        url = self.database_url
        database = {"ENGINE": "django.db.backends.sqlite3", "NAME": url.database}
        if url.host:
            database = {"ENGINE": "django.db.backends.postgresql", "NAME": url.database, "USER": url.username}
            database.update(HOST=url.host, PORT=url.port, ENGINE=os.environ.get("SHOP_ENGINE", database["ENGINE"]))
        settings.configure(DATABASES={"default": database})
        django.setup()

    @contextmanager
    def context(self):
        try:
            yield
        finally:
            connections.close_all()

    @contextmanager
    def outer_block(self, on_commit):
        with transaction.atomic():
            transaction.on_commit(on_commit)
            yield

    inner_block = staticmethod(transaction.atomic)

    def execute(self, statement):
        with connections["default"].cursor() as cursor:
            cursor.execute(statement)
            return cursor.fetchall() if cursor.description else None


class FlaskSite(Site):
    def __init__(self):
        super().__init__()
        app = Flask(__name__)
        app.config["SQLALCHEMY_DATABASE_URI"] = self.database_url
        if self.database_url.get_driver_name() == "psycopg":  # The tests' PgBouncer keeps no prepared statements.
            app.config["SQLALCHEMY_ENGINE_OPTIONS"] = {"connect_args": {"prepare_threshold": None}}
        self.db = SQLAlchemy(app)
        self.context = app.app_context

    @contextmanager
    def outer_block(self, on_commit):
        session = self.db.session()
        event.listen(session, "after_commit", lambda _session: on_commit(), once=True)
        try:
            yield
            session.commit()
        except BaseException:
            session.rollback()
            raise
        finally:
            self.db.session.remove()

    def inner_block(self):
        return self.db.session.begin_nested()

    def execute(self, statement):
        result = self.db.session.execute(self.db.text(statement))
        return result.all() if result.returns_rows else None


@contextmanager
def open_site():
    site = DjangoSite() if os.environ["SHOP_HOST"] == "django" else FlaskSite()
    with site.context():
        with site.outer_block(lambda: None):
            site.execute("CREATE TABLE IF NOT EXISTS orders (id integer UNIQUE)")
        yield site
