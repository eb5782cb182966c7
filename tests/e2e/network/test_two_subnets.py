"""LoadBalancer addresses, with one host on their network and one behind a router."""

from __future__ import annotations

import re
import shlex
import subprocess

import pytest

from edgek.host.facts.ipv6 import ipv6_missing
from edgek.network.addresses.external import EXCLUDED
from tests.e2e.conftest import Node, cluster, hosts
from tests.support.network.routers import Router, ip
from tests.support.polling import until

NAME = "subnets"
WEB = """\
apiVersion: apps/v1
kind: Deployment
metadata: {name: far}
spec:
  selector: {matchLabels: {app: far}}
  template:
    metadata: {labels: {app: far}}
    spec:
      nodeSelector: {kubernetes.io/hostname: node2}
      containers: [{name: web, image: "localhost/edgek-hello:1"}]
"""
pytestmark = [pytest.mark.long, pytest.mark.timeout(420)]


def balancer(name: str, address: str, policy: str = "Cluster") -> str:
    return f"""---
apiVersion: v1
kind: Service
metadata: {{name: {name}}}
spec:
  type: LoadBalancer
  ipFamilies: [{"IPv6" if ":" in address else "IPv4"}]
  loadBalancerIP: "{address}"
  externalTrafficPolicy: {policy}
  selector: {{app: far}}
  ports: [{{port: 80, targetPort: 8080}}]
"""


def answers(client: Router, address: str) -> bool:
    ip(client.name, "neighbour flush dev lan")  # Only an announced address is found again.
    url = f"http://[{address}]" if ":" in address else f"http://{address}"
    curl = ["curl", "--noproxy", "*", "-sfgm2", url]
    argv = ["nsenter", f"--net=/run/netns/{client.name}", *curl]
    return subprocess.run(argv, capture_output=True).returncode == 0


def follow_step(node: Node, name: str, words: str) -> None:
    """Wait until the Service is Unsettled with these words, and run its first command."""

    def remedies() -> list[str]:
        found = node.json("status")["unsettled"]
        return [it["remedy"] for it in found if it["name"] == name and words in it["reason"]]

    until(remedies, f"{name} says {words!r}")
    command = re.search(r"edgek .*?(?=`|, or |$)", remedies()[0])
    node.run(*shlex.split(command[0]))


def test_addresses_go_to_the_host_on_their_network_and_each_step_works():
    with hosts(2, NAME, "--apart") as (near, far), Router() as router:
        router.serve_switch(near)
        router.take(far, "10.91.0.2")
        lan = near.address.rpartition(".")[0]
        addresses, local = [f"{lan}.{n}" for n in range(200, 204)], f"{lan}.204"
        pool = [f"{addresses[0]}-{local}"]
        if not ipv6_missing():
            ip(router.name, "address add fd00:90::fe/64 dev lan nodad")
            ip(near.netns, "address add fd00:90::1/64 dev eth0 nodad")
            ip(far.netns, "address add fd00:91::2/64 dev eth0 nodad")
            addresses += [f"fd00:90::{n}" for n in range(200, 204)]
            pool.append("fd00:90::200-fd00:90::203")
        cluster("restart", far.name, name=NAME)
        far.edgek("join", "-", input=near.edgek("token", "create"))
        near.edgek("create", "ipaddresspool", "lan", *pool)
        balancers = (balancer(f"lb{n}", address) for n, address in enumerate(addresses))
        near.apply(WEB + "".join(balancers) + balancer("local", local, "Local"))
        for address in addresses:
            until(lambda address=address: answers(router, address), f"{address} answers")

        assert not answers(router, local)
        follow_step(far, "local", "externalTrafficPolicy is Local")
        until(lambda: answers(router, local), f"{local} answers")

        near.edgek("label", "node", near.name, f"{EXCLUDED}=true")
        until(lambda: not answers(router, local), f"{local} is withdrawn")
        follow_step(near, "local", "host node1 on its network cannot announce it")
        until(lambda: answers(router, local), f"{local} answers again")
        near.settled()
