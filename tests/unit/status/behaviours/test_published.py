"""A published port without a listener is only a warning unless it is surely a mistake."""

import pytest

from edgek.network.backends import Sockets
from edgek.status.behaviours.registry import summary
from tests.support.objects.storagekit import three_nodes
from tests.unit.status.behaviours.delivered.cases_ports import closed


@pytest.mark.parametrize(
    ("sockets", "wait_s", "words"),
    [
        (Sockets((81,), (80,)), 3600, "port 8082:81; the container listens on 80"),
        (Sockets((80, 81)), 3600, "port 8081:80, 8082:81"),
        (Sockets((80, 81), (9300,)), 60, "listens on 9300"),
        (Sockets((80, 81)), 5, None),
    ],
)
def test_it_stays_settled(sockets, wait_s, words):
    cluster = three_nodes()
    closed(sockets, wait_s)(cluster)
    whole = summary(cluster.snapshot, cluster.now)
    assert whole.state == "Settled"
    assert [words in cause.reason for cause in whole.causes] == ([True] if words else [])
