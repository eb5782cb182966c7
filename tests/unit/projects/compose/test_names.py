"""How a Compose service is updated and resolves names, so that its peers keep finding it."""

import pytest

from edgek.projects.compose.draft import Site
from edgek.projects.compose.host import Host
from edgek.projects.compose.reading.loading import load
from edgek.projects.compose.translate import translate
from tests.support.objects.compose import Files, Result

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


def test_an_unchanged_project_stays_as_it_was():
    tree = Files({"app/compose.yaml": f"services: {{web: {{image: web}}, {PEER}}}".encode()})
    project = load(["app/compose.yaml"], tree, {}, default_name="app")
    docs = [w.value for w in translate(project, Site(tree, host=Host(as_docker=False)), [])]
    assert [doc["kind"] for doc in docs[2:]] == ["Deployment"] * 2 + ["Service"] * 2
    assert "strategy" not in repr(docs)
    assert "dnsConfig" not in repr(docs)
