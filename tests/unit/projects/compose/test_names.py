"""How a Compose service is updated and resolves names, so that its peers keep finding it."""

import pytest

from tests.support.objects.compose import Result

PEER = "db: {image: db}"
ONE_BY_ONE = {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 0, "maxUnavailable": 1}}


@pytest.mark.parametrize(
    ("keys", "other", "strategy"),
    [
        ("", "", None),
        ("", PEER, {"type": "Recreate"}),
        ("networks: [own]", PEER, None),
        ("networks: [proxy]", "", {"type": "Recreate"}),
        ("scale: 2", PEER, ONE_BY_ONE),
        ("deploy: {update_config: {order: start-first}}", PEER, None),
    ],
)
def test_a_service_with_peers_stops_first(keys, other, strategy):
    networks = "networks: {own: {}, proxy: {external: true}}"
    result = Result(f"services: {{web: {{image: web, {keys}}}, {other}}}\n{networks}")
    assert result.spec("Deployment/web").get("strategy") == strategy
    assert result.pod()["dnsConfig"] == {"options": [{"name": "ndots", "value": "1"}]}
