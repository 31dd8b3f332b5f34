"""A frozendict is accepted wherever a dict is, with the same checks."""

from decimal import Decimal

import pytest
from flask import Flask

from leaselib import ConfigurationError, Every, Scheduler
from leaselib._jobs.config.options import job_options
from leaselib.integrations import _hosting
from leaselib.integrations.flask import _sqlite_databases
from leaselib.testing import FakeContext, Simulation


def test_arguments_and_results_arrive_as_dicts():
    scheduler, kwargs = Scheduler("memory://"), frozendict(order=frozendict(lines=(frozendict(price=Decimal(1)),)))
    scheduler.handler("bill")(lambda order: frozendict(kind=type(order["lines"][0]).__name__))
    scheduler.add(lambda order: None, Every(hours=1), name="in code", kwargs=kwargs)
    assert scheduler.put_jobs([frozendict(name="daily", handler="bill", schedule=Every(days=1), kwargs=kwargs)]) == 1
    with Simulation(scheduler) as simulation:
        name = scheduler.enqueue("bill", kwargs=kwargs)
        simulation.advance()
        view = scheduler.view(name)
    assert repr((view.kwargs, view.result)) == repr(({"order": {"lines": [{"price": Decimal(1)}]}}, {"kind": "dict"}))


@pytest.mark.parametrize(
    ("items", "message"),
    [({1: 2}, "keys must be str"), ({"a": [[0] * 10**4] * 10**5}, "limited to"), ({"a": {1}}, "set")],
)
def test_checks_are_the_same(items, message):
    with pytest.raises(ConfigurationError, match=message):
        Scheduler("memory://").enqueue("bill", kwargs={"value": frozendict(items)})
    with pytest.raises(ConfigurationError, match=message):
        FakeContext().checkpoint([frozendict(items)])


def test_options_and_settings(tmp_path):
    ping = {"success": "https://example.com/done"}
    assert job_options(frozendict(ping=frozendict(ping))).ping.success == job_options({"ping": ping}).ping.success
    assert _hosting.read_settings(frozendict(PING=frozendict(ping))) == {"ping": ping}
    app = Flask(__name__)
    app.config["SQLALCHEMY_BINDS"] = frozendict(shop=frozendict(url=f"sqlite:///{tmp_path}/shop.db"))
    assert _sqlite_databases(app) == [tmp_path / "shop.db"]
