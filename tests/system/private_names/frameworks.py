"""The private names of frameworks, drivers and other libraries."""

from tests.system.private_names import framework_scenarios as uses
from tests.system.private_names.harness import Entry
from tests.system.private_names.next_release import Rename, word

UNUSABLE = "does not work with the installed package"

DJANGO = [
    Entry(
        "asgiref",
        "SyncToAsync.single_thread_executor",
        word("asgiref", "single_thread_executor"),
        uses.ASYNC_QUERY,
        warning="async queries",
        quick=True,
    ),
    Entry("asgiref", "SyncToAsync", word("asgiref", "SyncToAsync"), uses.ASYNC_QUERY, warning="a tenant can pass"),
    *(
        Entry("Django", "initialized_only", word("django", "initialized_only"), scenario, warning="skip the databases")
        for scenario in (uses.TENANTS, uses.TEST_SUITE)
    ),
    Entry(
        "Django",
        "connections.all",
        Rename("django", r"\ball(?=\((self, )?initialized_only)|(?<=connections\.)all\b", "every"),
        uses.TENANTS,
        warning="skip the databases",
    ),
    Entry("Django", "settings_dict", word("django", "settings_dict"), uses.TENANTS, warning="cursor wrappers"),
    Entry("Django", "close_all", word("django", "close_all"), uses.ASYNC_QUERY),
    Entry("Django", "ensure_connection", word("django", "ensure_connection"), uses.FIRST_USE_OF_CONNECTION),
    Entry("Django", "in_atomic_block", word("django", "in_atomic_block"), uses.TEST_SUITE, retired=True),
    Entry("Django", "apps.ready_event", word("django", "ready_event"), uses.DJANGO_SITE, retired=True),
    Entry(
        "Django",
        "caches._connections",
        word("django", "_connections"),
        uses.REDIS_CACHE,
        warning="cache connections",
        quick=True,
    ),
    Entry("Django", "RedisCache._cache", word("django", "_cache"), uses.REDIS_CACHE, warning="Redis cache"),
    Entry("Django", "RedisCacheClient._pools", word("django", "_pools"), uses.REDIS_CACHE, warning="Redis cache"),
    Entry(
        "Django",
        "urls.base",
        Rename(
            "django",
            r"(django\.urls\.|from \.)base( import \(\s+clear_script_prefix| import set_script_prefix)",
            r"\1core\2",
            moves=(("django/urls/base.py", "django/urls/core.py"),),
        ),
        uses.LINKS,
        retired=True,
    ),
    Entry("Django", "set_script_prefix", word("django", "set_script_prefix"), uses.LINKS, warning="FORCE_SCRIPT_NAME"),
    Entry("Django", "cleanse_setting", word("django", "cleanse_setting"), uses.ERROR_REPORT, warning="error mails"),
    Entry(
        "Django",
        "DatabaseWrapper.__init__",
        # The constructor gets a new second parameter, which Django passes.
        Rename(
            "django", r"(DatabaseWrapper\(db|def __init__\(self, settings_dict), alias(=\w+)?\)", r"\1, backend, alias)"
        ),
        uses.OTHER_BACKEND,
        warning="cursor wrappers",
    ),
    Entry(
        "Django", "execute_wrappers", word("django", "execute_wrappers"), uses.OTHER_BACKEND, warning="cursor wrappers"
    ),
    Entry(
        "Django",
        "create_connection",
        word("django", "create_connection"),
        uses.OTHER_BACKEND,
        warning="cursor wrappers",
    ),
    Entry(
        "Django",
        "DatabaseWrapper.connect",
        Rename("django", r"(?<=def )connect(?=\(self\):)|(?<=self\.)connect(?=\(\))", "open_connection"),
        uses.OTHER_BACKEND,
        warning="cursor wrappers",
    ),
    Entry("Django", "subcommand", word("django", "subcommand"), uses.RUNSERVER),
    Entry("Django", "subcommand", word("django", "subcommand"), uses.START_IN_READY),
    Entry(
        "Django",
        "ManagementUtility.execute",
        Rename("django", r"(def |utility\.)execute\((self\):\s+\"\"\"\s+Given the command-line|\))", r"\1run(\2"),
        uses.START_IN_READY,
    ),
    Entry("Django", "Apps.populate", word("django", "populate"), uses.START_IN_READY),
    Entry("Django", "run_checks", word("django", "run_checks"), uses.START_IN_URLS),
    Entry(
        "Django",
        "apps.registry",
        Rename(
            "django",
            r"(django\.apps\.|from \.)registry(?= import ([aA]pps)\b)",
            r"\1core",
            moves=(("django/apps/registry.py", "django/apps/core.py"),),
        ),
        uses.START_IN_READY,
    ),
    Entry(
        "Django",
        "checks.registry",
        Rename(
            "django",
            r"(checks\.|from \.)registry(?= import (Tags|registry)\b)",
            r"\1core",
            moves=(("django/core/checks/registry.py", "django/core/checks/core.py"),),
        ),
        uses.START_IN_URLS,
    ),
    Entry("Django", "WSGIHandler", word("django", "WSGIHandler"), uses.UNKNOWN_SERVER),
    Entry("Django", "ASGIHandler", word("django", "ASGIHandler"), uses.UNKNOWN_SERVER),
    Entry("Django", "_TestState", word("django", "_TestState"), uses.TEST_SUITE),
    Entry("Django", "saved_data", word("django", "saved_data"), uses.TEST_SUITE),
    Entry("Django", "run_on_commit", word("django", "run_on_commit"), uses.TEST_SUITE, warning="roll back"),
    Entry("Django", "run_on_commit", word("django", "run_on_commit"), uses.ENQUEUING_AFTER_COMMIT, warning="batches"),
    *(
        Entry("Django", name, word("django", name), uses.ENQUEUING_TESTS, warning=warning)
        for name, warning in [
            ("atomic_blocks", "let a TestCase find"),
            ("_from_testcase", "let a TestCase find"),
            ("commit_on_exit", "wait for the commit"),
        ]
    ),
    *(
        Entry("Django", name, word("django", name), uses.ENQUEUING_BY_URL, warning="join the transaction")
        for name in ("vendor", "settings_dict")
    ),
]

FLASK = [
    Entry("Flask", "_cv_app", word("flask", "_cv_app"), uses.LEFT_CONTEXTS),
    Entry("Flask", "_cv_request", word("flask", "_cv_request"), uses.LEFT_CONTEXTS),
    Entry("Flask", "_cv_tokens", word("flask", "_cv_tokens"), uses.LEFT_CONTEXTS, warning="nested", quick=True),
    Entry("Flask", "globals.app_ctx", word("flask", "app_ctx"), uses.LEFT_CONTEXTS),
    Entry("Flask", "globals.request_ctx", word("flask", "request_ctx"), uses.LEFT_CONTEXTS),
    Entry("Flask", "ScriptInfo.app_import_path", word("flask", "app_import_path"), uses.FLASK_COMMAND),
    Entry("Flask", "FLASK_RUN_FROM_CLI", word("flask", "FLASK_RUN_FROM_CLI"), uses.FLASK_COMMAND),
    Entry(
        "Flask-SQLAlchemy",
        "_app_engines",
        word("flask_sqlalchemy", "_app_engines"),
        uses.SMALL_POOL,
        warning="connection pool",
    ),
    Entry(
        "SQLAlchemy",
        "QueuePool._max_overflow",
        word("sqlalchemy", "_max_overflow"),
        uses.SMALL_POOL,
        warning="connection pool",
    ),
]

LIBRARIES = [
    Entry("Alembic", "comparators", word("alembic", "comparators"), uses.MIGRATION, warning="migrations"),
    Entry("Alembic", "dispatch_for", word("alembic", "dispatch_for"), uses.MIGRATION, warning="migrations"),
    Entry(
        "sentry-sdk",
        "add_global_event_processor",
        word("sentry_sdk", "add_global_event_processor"),
        uses.SENTRY,
        warning="reported twice",
    ),
    Entry("tenacity", "retry_base", word("tenacity", "retry_base"), uses.CRON_JOB, retired=True),
    Entry(
        "croniter",
        "croniter.croniter",
        Rename(
            "croniter",
            r"(from \.|from \. import )croniter\b",
            r"\1core",
            moves=(("croniter/croniter.py", "croniter/core.py"),),
        ),
        uses.CRON_JOB,
        retired=True,
    ),
    Entry("croniter", "second_at_beginning", word("croniter", "second_at_beginning"), uses.CRON_JOB, retired=True),
    *(
        Entry("argparse", name, word("argparse", name), uses.HELP, retired=True)
        for name in ("_SubParsersAction", "_width", "_format_action", "_fill_text")
    ),
]

DRIVERS = [
    *(
        Entry("redis-py", name, word("redis", name), uses.REDIS_STORE, error=UNUSABLE, quick=name == "_sock")
        for name in ("_sock", "send_packed_command", "check_health", "pack_command", "read_response")
    ),
    Entry("redis-py", "_connect", word("redis", "_connect"), uses.REDIS_STORE, warning="resolving"),
    Entry("redis-py", "can_read", word("redis", "can_read"), uses.REDIS_STORE, retired=True, quick=True),
    Entry("redis-py", "crc.key_slot", word("redis", "key_slot"), uses.REDIS_STORE, retired=True),
    Entry("psycopg", "conninfo_attempts", word("psycopg", "conninfo_attempts"), uses.POSTGRES_STORE, error=UNUSABLE),
]

ENTRIES = [*DJANGO, *FLASK, *LIBRARIES, *DRIVERS]

UNTESTED: dict[tuple[str, str], str] = {
    ("Django", "DatabaseWrapper.connection"): "Many other objects in Django have an attribute of this name.",
    ("Django", "Atomic.__exit__"): "Python prescribes the name. The tests of enqueue() notice another caller.",
}
"""The reason, by package and name, why no entry can change a name."""
