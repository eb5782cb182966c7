"""Which addresses an ExternalName may have. Nothing is connected to."""

import pytest
from attrs import evolve

from edgek.api.core import Node
from edgek.api.kinds.node import NodeAddress
from edgek.config import Config
from edgek.controllers.runtime.writes import put_status
from edgek.network.ingress.aliases import Aliases
from edgek.network.routes.merge import routes
from tests.support.benches.controllerkit import Bench
from tests.support.objects.ingresses import ingress_yaml

MEMBER, NAS = "198.51.100.1", "198.51.100.2"


@pytest.mark.parametrize("name", [NAS, MEMBER, "127.81.3.2", "10.42.7.7", "10.43.0.77"])
async def test_only_an_outside_address_becomes_an_endpoint(name):
    bench = Bench()
    node = bench.snapshot.list(Node)[0]
    addresses = (NodeAddress(type="InternalIP", address=MEMBER),)
    bench.commit(*put_status(node, evolve(node.status, addresses=addresses)))
    spec = f"{{type: ExternalName, externalName: {name}}}"  # It needs no ports.
    bench.apply(f"{{apiVersion: v1, kind: Service, metadata: {{name: nas}}, spec: {spec}}}")
    bench.apply(ingress_yaml("nas", "/ Prefix nas:5000"))
    aliases = Aliases(Config(node_name="n"), bench.snapshot)
    (route,) = (await aliases.resolved(routes(bench.snapshot))).routes
    assert route.backends[0].endpoints == (((NAS, 5000),) if name == NAS else ())
    assert bool(aliases.faults) == (name != NAS)
