"""Jobs with large values work on a server that limits the size of a request."""

from contextlib import closing

import pytest

from leaselib import open_store
from leaselib._leases.requests import UpdateJobMetadata
from tests.support.servers.redis_servers import RedisServer

pytestmark = [pytest.mark.system, pytest.mark.slow]


def test_batch_over_the_limit_is_split_and_keeps_its_order():
    with RedisServer() as server, closing(open_store(server.url())) as store:
        server.client().config_set("proto-max-bulk-len", "1mb")
        updates = [
            UpdateJobMetadata.of("job", {"stored": "x" * 200_000, "startup": step + 1}, {"startup": step or None})
            for step in range(9)
        ]
        assert store.send_requests(updates) == [True] * 9
