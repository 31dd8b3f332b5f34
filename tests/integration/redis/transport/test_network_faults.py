"""Lost, truncated and delayed messages. Resending a request with the same token must settle its outcome."""

from functools import partial

import pytest

from tests.support.servers.proxy import Proxy
from tests.support.stores.claims import assert_transient, claim, due, win
from tests.support.waiting import until

pytestmark = pytest.mark.system


@pytest.fixture
def proxy(server):
    with Proxy(("127.0.0.1", server.port)) as proxy:
        yield proxy


@pytest.fixture
def proxied(proxy, connect):
    return connect(f"redis://127.0.0.1:{proxy.port}")


def test_claim_with_a_lost_reply_wins_the_same_attempt_again(proxy, proxied, store):
    slot = due(proxied)
    proxy.drop_answer()
    assert_transient(lambda: claim(proxied, slot, token="first"), "lost while in use")
    stored = store.get("job", slot)
    assert stored.token == "first"
    proxy.drop_answer()
    assert_transient(lambda: claim(proxied, slot, token="first"))
    run = win(proxied, slot, token="first")
    assert (run.attempt, run.fence) == (1, stored.fence)

    assert store.release("job", slot, "first")
    proxy.drop_answer()
    assert_transient(lambda: claim(proxied, slot, token="second", takeover_of=1))
    run = win(proxied, slot, token="second", takeover_of=1)
    assert (run.attempt, run.reason) == (2, "hand-over")
    assert claim(proxied, slot, token="first").outcome == "running"


@pytest.mark.slow
@pytest.mark.parametrize("direction_name", ["requests", "answers"])
def test_connection_cut_within_a_claim_leaves_one_attempt(proxy, proxied, store, direction_name):
    direction = getattr(proxy, direction_name)
    slot = due(proxied)
    before = direction.passed
    win(proxied, slot, "job-xxx", token="token")
    for offset in range(0, direction.passed - before, 7):
        job = f"job-{offset:03}"
        direction.cut_after(offset)
        assert_transient(partial(claim, proxied, slot, job, token="token"))
        run = win(proxied, slot, job, token="token")
        assert (run.attempt, run.token) == (1, "token")
        assert store.runs(job) == [run]


def test_requests_delayed_past_a_takeover_change_nothing(server, proxy, proxied, store):
    def script_calls():
        return server.client().info("commandstats")["cmdstat_evalsha"]["calls"]

    first = win(proxied, due(proxied), lease=0.3)
    proxy.hold()
    assert_transient(lambda: proxied.heartbeat("job", first.slot, first.token, 30, timeout=0.2))
    assert_transient(lambda: claim(proxied, first.slot, token=first.token, timeout=1))
    until(lambda: store.now() > first.lease_end, "the lease to expire")
    second = win(store, first.slot, takeover_of=1)
    before = script_calls()
    proxy.go_on()
    until(lambda: script_calls() == before + 2, "the delayed requests to arrive")
    assert proxied.get("job", first.slot) == second


def test_store_recovers_from_refused_reset_and_slow_connections(proxy, proxied):
    run = win(proxied, due(proxied))
    renew = partial(proxied.heartbeat, "job", run.slot, run.token, 30)
    proxy.refuse()
    for _ in range(3):
        assert_transient(renew)
        assert_transient(lambda: claim(proxied, run.slot))
    proxy.refuse(False)
    assert renew()
    proxy.reset_all()
    assert renew()
    proxy.answers.delay = 0.15
    assert renew()
    proxy.answers.delay = 60
    assert_transient(lambda: renew(timeout=0.1))
    proxy.answers.delay = 0
    assert renew()
