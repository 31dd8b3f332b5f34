"""Programs can inspect the annotations of every public object, and leaselib itself runs none of their imports."""

import ast
from unittest import mock

import pytest

from leaselib import RedisStore, Scheduler
from tests.support.programs import PROJECT_ROOT, printed_words

SOURCES = sorted(set(PROJECT_ROOT.glob("leaselib/**/*.py")) - set(PROJECT_ROOT.glob("leaselib/docs/**/*.py")))

INSPECT = "from tests.unit.annotations_program import main; main()"
DJANGO_PROJECT = """
import django, django.conf
django.conf.settings.configure(INSTALLED_APPS=["leaselib.integrations.django"], LEASELIB={"URL": "memory://"})
django.setup()
"""
WITHOUT_EXTRAS = """
import sys
sys.modules.update(dict.fromkeys(["django", "flask", "psycopg", "redis", "rich", "sqlalchemy", "time_machine"]))
"""


def public_modules():
    names = [".".join(path.relative_to(PROJECT_ROOT).with_suffix("").parts) for path in SOURCES]
    return [name.removesuffix(".__init__") for name in names if "._" not in name.removesuffix(".__init__")]


@pytest.mark.slow
def test_every_public_object_has_a_signature_and_type_hints(tmp_path):
    assert set(printed_words(DJANGO_PROJECT + INSPECT, tmp_path, *public_modules())) >= {
        "leaselib.Scheduler.handler",
        "leaselib.Scheduler.running",
        "leaselib.JobView",
        "leaselib.integrations.flask.Jobs.handler",
        "leaselib.integrations.django.backend.TaskBackend.enqueue",
        "leaselib.integrations.sentry.scope",
    }


@pytest.mark.slow
def test_annotations_need_no_optional_package(tmp_path):
    inspected = printed_words(WITHOUT_EXTRAS + INSPECT, tmp_path, "leaselib", "leaselib.dashboard")
    assert {"leaselib.RedisStore.__init__", "leaselib.PostgresStore.__init__"} <= set(inspected)


@pytest.mark.parametrize(("cls", "method"), [(Scheduler, "view"), (RedisStore, "has_job")])
def test_autospec_checks_calls(cls, method):
    """It also inspects private methods, whose annotations may have names that exist only for type checkers."""
    with pytest.raises(TypeError, match="missing a required"):
        getattr(mock.create_autospec(cls, instance=True), method)()


def names_outside_function_annotations(node):
    if isinstance(node, ast.Name):
        yield node.id
    annotation = node.annotation if isinstance(node, ast.arg) else getattr(node, "returns", None)
    for child in ast.iter_child_nodes(node):
        if child is not annotation:
            yield from names_outside_function_annotations(child)


def test_only_annotations_of_functions_use_lazy_imports():
    """Any other use would import in whichever thread gets there first, and without delaying forks."""
    checked = set()
    for path in SOURCES:
        source = path.read_text("utf-8")
        if "\nlazy " in source:
            module = ast.parse(source)
            imports = [node for node in module.body if getattr(node, "is_lazy", False)]
            lazy = {alias.asname or alias.name.partition(".")[0] for node in imports for alias in node.names}
            assert not lazy & set(names_outside_function_annotations(module)), path
            checked |= lazy
    assert "JobView" in checked
