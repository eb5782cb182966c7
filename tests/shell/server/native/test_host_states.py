"""What `members` says of the hosts' states, and `why` of the paths to a Service's pods."""

from types import SimpleNamespace

import pytest

from edgek.api.kinds.endpointslice import SERVICE_NAME_LABEL
from edgek.api.meta import ObjectKey
from edgek.cluster.cache.node_liveness import Away, NodeLiveness, Suspect
from edgek.cluster.store.api import Create
from tests.support.objects.memberkit import node
from tests.support.server.rolekit import NATIVE, cluster, doc

STATES = {"n2": "ok", "n3": "no-path", "n4": "ok"}


@pytest.mark.parametrize(
    ("presence", "gossip", "shown"),
    [
        (NodeLiveness(unknown=frozenset({"n2"})), "alive", "unknown"),
        (NodeLiveness(unknown=frozenset({"n2"})), "unheard", "unheard"),
        (NodeLiveness(suspect={"n2": Suspect(0.0)}), "indirect", "suspect"),
        (NodeLiveness(away={"n2": Away(0.0)}), "left", "left"),
        (NodeLiveness(), "indirect", "indirect"),
    ],
)
async def test_members_shows_the_state_that_the_verdicts_see(presence, gossip, shown):
    admin = SimpleNamespace(members=lambda _: {"members": [{"name": "n2", "state": gossip}]})
    async with cluster(cluster=admin) as it:
        it.world.cache.present(presence)
        (row,) = (await it.ask("", "GET", f"{NATIVE}/membership")).json()["members"]
        assert row["state"] == shown


async def add_service(it, hosts):
    await it.put(doc("Service", spec={"selector": {"app": "x"}, "ports": [{"port": 80}]}))
    uid = it.world.store.get(ObjectKey("Service", "shop", "x"))["metadata"]["uid"]
    owner = {"apiVersion": "v1", "kind": "Service", "name": "x", "uid": uid, "controller": True}
    meta = {"labels": {SERVICE_NAME_LABEL: "x"}, "ownerReferences": [owner]}
    ends = [{"addresses": [f"10.42.{host[1]}.2"], "nodeName": host} for host in hosts]
    made = doc("EndpointSlice", meta=meta, addressType="IPv4", endpoints=ends)
    nodes = map(node, ("n1", *STATES))
    await it.world.store.commit([*nodes, Create(ObjectKey("EndpointSlice", "shop", "x"), made)])


@pytest.mark.parametrize(
    ("user", "hosts", "told"),
    [
        ("", ["n2"], ["n2"]),
        ("", ["n1", "n2"], ["n2", "n3"]),  # Clients on n3 cannot reach the pod on this host.
        ("", [], []),
        ("vera", ["n2"], []),  # A fault names the Services of other namespaces.
    ],
)
async def test_why_of_a_service_probes_the_paths_to_its_pods(user, hosts, told):
    waits_s = []

    async def probe(seconds):
        waits_s.append(seconds)
        return {
            name: {"state": state, "ageSeconds": None, "message": [f"path to {name}"]}
            for name, state in STATES.items()
        }

    async with cluster(pod_paths=probe) as it:
        await add_service(it, hosts)
        lines = (await it.ask(user, "GET", f"{NATIVE}/why/services/shop/x")).json()["lines"]
    assert [line.split()[-1] for line in lines if line.startswith("path to")] == told
    assert any(waits_s) == bool(told)
