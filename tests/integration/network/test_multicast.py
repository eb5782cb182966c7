"""Multicast and broadcast between the pods of two hosts, with real packets."""

from __future__ import annotations

import contextlib
import select
import socket
import time
from functools import partial
from pathlib import Path

import pytest
from attrs import evolve

from edgek.config import Config
from edgek.network import multicast
from edgek.network.links.host import host_end
from edgek.network.multicast_table import MulticastTable
from edgek.network.nftables import encoder
from edgek.network.nftables.expressions import Duplicate
from edgek.network.nftables.kernel import KernelTable
from edgek.network.teardown import teardown
from tests.support.network import firewalls
from tests.support.network.nethost_child import ToldCache
from tests.support.network.nethosts import fits, introduce, lan, meet, member, routed
from tests.support.network.netns import Echo, Namespace, skip_unless_possible
from tests.support.network.policies import grouped, policy
from tests.support.polling import until

pytestmark = pytest.mark.netns
GROUP, BROADCAST, PORT = "239.255.0.1", "255.255.255.255", 7400
IP_TRANSPARENT = 19
SHIELD = {
    "apiVersion": "networking.k8s.io/v1",
    "kind": "NetworkPolicy",
    "metadata": {"name": "shield", "namespace": "d"},
    "spec": {
        "podSelector": {"matchLabels": {"app": "far"}},
        "policyTypes": ["Ingress"],
        "ingress": [{"ports": [{"protocol": "UDP", "port": PORT}]}],
    },
}
DROPS_FORWARDED = (
    "table ip other { chain c { type filter hook forward priority 0; policy drop; }; }"
)


@pytest.fixture(autouse=True)
def _possible():
    skip_unless_possible()


class Site:
    """The pods `talker`, `near` and `far` share a network, and `outside` is in another."""

    def __init__(self, hosts, stack, reachable=("near", "far")):
        self.hosts, self.ears, self.addresses, pods = hosts, {}, {}, {}
        self.put(*(member(host)[0] for host in hosts.values()))
        places = {"talker": "n1", "near": "n1", "far": "n2", "outside": "n2"}
        for number, (name, node) in enumerate(places.items(), 2):
            pod, address = hosts[node].pod(number)
            pods[name], self.addresses[name] = pod, address
            ear = self.ears[name] = stack.enter_context(pod.socket(socket.SOCK_DGRAM))
            ear.bind(("", PORT))
            membership = socket.inet_aton(GROUP) + bytes(4)
            ear.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, membership)
            ear.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_LOOP, 0)
            ear.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
            network = "other" if name == "outside" else "lab"
            labels = {"app": name, f"network.edgek.dev/{network}": "true"}
            meta = {"name": f"{node}-{number}", "namespace": "d", "labels": labels}
            meta["uid"] = meta["name"]
            spec, status = {"nodeName": node, "containers": []}, {"podIP": address}
            doc = {"apiVersion": "v1", "kind": "Pod", "metadata": meta}
            self.put(doc | {"spec": spec, "status": status})
        for name in reachable:  # A new link may lose its first packets.
            echo = Echo(pods[name], self.addresses[name], 8080, name)
            stack.callback(echo.close)
            until(partial(fits, pods["talker"], self.addresses[name], 100), f"{name} answers")

    def put(self, *docs):
        for host in self.hosts.values():
            host.tell(put=docs)

    def expect(self, *names, sender="talker", to=GROUP, size=8):
        """Send one datagram. Exactly these pods hear it, each once."""
        self.ears[sender].sendto(bytes(size), (to, PORT))
        for name in names:
            self.ears[name].settimeout(10)
            data, (source, _) = self.ears[name].recvfrom(1 << 16)
            assert (len(data), source) == (size, self.addresses[sender])
        ready = select.select(self.ears.values(), [], [], 0.05)[0]
        assert not [name for name, ear in self.ears.items() if ear in ready]

    def forge(self, stranger, sender):
        with stranger.socket(socket.SOCK_DGRAM) as sock:
            sock.setsockopt(socket.IPPROTO_IP, IP_TRANSPARENT, 1)
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, b"up0")
            sock.bind((self.addresses[sender], 0))
            sock.sendto(b"forged", (GROUP, PORT))


@pytest.mark.parametrize("network", [lan, routed])
def test_a_group_hears_its_pods_and_nobody_else_does(network):
    with network("n1", "n2") as hosts, contextlib.ExitStack() as stack:
        introduce(hosts)
        site, first = Site(hosts, stack), hosts["n1"].space
        site.expect("near", "far")
        site.expect("near", "far", size=5000)
        site.expect("talker", "near", "far", to=BROADCAST)  # A sender hears its own broadcast.
        site.expect("talker", "near", sender="far")
        site.expect(sender="outside")

        site.put(SHIELD)
        site.expect("near")
        site.expect("talker", "near", sender="far")
        site.put(SHIELD | {"spec": {**SHIELD["spec"], "ingress": [{}]}})

        for command in ("flush ruleset", "flush table ip edgek-multicast"):
            first.sh(f"nft {command}")
            until(lambda: "dup to" in first.sh("nft list ruleset"), "the table is back")
            site.expect("near", "far")
        first.sh("nft -f -", DROPS_FORWARDED)
        hosts["n1"].stop()
        site.expect("near", "far")

        with first.entered():
            assert "table edgek-multicast" in teardown()
        assert "edgek" not in first.sh("nft list tables")


def test_a_sender_is_held_to_its_rate_and_leaves_others_theirs():
    with lan("n1", "n2") as hosts, contextlib.ExitStack() as stack:
        introduce(hosts)
        site = Site(hosts, stack)
        near, heard, began = site.ears["near"], 0, time.monotonic()
        near.setblocking(False)
        for _ in range(10 * multicast.RATE_MAX):
            site.ears["talker"].sendto(b"x", (GROUP, PORT))
            with contextlib.suppress(BlockingIOError):
                heard += len(near.recv(1))
        assert 0 < heard <= multicast.RATE_MAX * (1 + time.monotonic() - began)
        near.sendto(b"near", (GROUP, PORT))
        site.ears["talker"].settimeout(10)
        assert site.ears["talker"].recv(8) == b"near"


@pytest.mark.parametrize("mode", ["wireguard", "require"])
def test_an_encrypted_site_copies_only_within_a_host(mode, tmp_path):
    with lan("n1", "n2", "stranger") as hosts, contextlib.ExitStack() as stack:
        stranger = hosts.pop("stranger").space
        for name, host in hosts.items():
            (tmp_path / name).mkdir()
            host.start(network_encryption=mode, state_dir=str(tmp_path / name), fake_wire=True)
        meet(hosts)
        site = Site(hosts, stack, reachable=["near"])
        site.forge(stranger, "far")
        site.forge(stranger, "talker")
        site.expect("near")


def test_a_kernel_that_refuses_is_named_and_keeps_no_old_rules(monkeypatch):
    """The kernel answers an unknown expression as it does one whose module is missing."""
    world, parts = ToldCache(), encoder._parts
    for number in (2, 3):
        world.put(grouped(number, "n1", "lab"))
    with Namespace("refuses") as host, host.entered(), contextlib.closing(KernelTable()) as kernel:
        table = MulticastTable(Config(node_name="n1", state_dir=Path("/none")), kernel)
        assert table.keep(world, frozenset()) == ""
        written = kernel.generation()
        pod = grouped(2, "n1", "lab")
        world.put(evolve(pod, status=evolve(pod.status, message="It changes no rule.")))
        table.keep(world, frozenset())
        assert kernel.generation() == written
        assert "edgek-multicast" in host.sh("nft list tables")

        def without_dup(step):
            return ("absent", {}) if isinstance(step, Duplicate) else parts(step)

        monkeypatch.setattr(encoder, "_parts", without_dup)
        world.put(grouped(4, "n1", "lab"))
        assert "nft_dup_ipv4" in table.keep(world, frozenset())
        assert not host.sh("nft list tables")


@pytest.mark.long
def test_copies_pass_ufw_with_its_defaults(tmp_path):
    tree = firewalls.unpack(tmp_path)
    with lan("n1", "n2") as hosts, contextlib.ExitStack() as stack:
        introduce(hosts)
        site = Site(hosts, stack)
        for name, host in hosts.items():
            (tmp_path / name).mkdir()
            run = stack.enter_context(firewalls.shell(host.space, tree, tmp_path / name))
            run(firewalls.START["ufw"])
        site.expect("near", "far")
        site.expect("talker", "near", "far", to=BROADCAST)


def test_a_pod_that_is_older_than_the_tunnel_is_named_because_it_loses_large_packets():
    with routed("n1", "n2") as hosts, contextlib.ExitStack() as stack:
        introduce(hosts)
        site, first = Site(hosts, stack), hosts["n1"]
        site.expect("near", "far", size=60000)
        assert not first.tell()["multicast"]
        first.space.sh(f"ip link set {host_end('n1-2')} mtu 1500")
        first.pods[0].sh("ip link set eth0 mtu 1500")
        site.expect("near", "far", size=1450 - 28)
        site.expect(size=1450 - 27)
        assert first.tell(put=member(first))["multicast"] == (
            "packets of more than 1450 bytes may be lost until these pods are made anew: n1-2"
        )


def test_the_rules_follow_the_policies_of_the_snapshot_that_they_are_planned_for():
    """A policy can arrive while the main table is being written for the previous ones."""
    world = ToldCache()
    for number in (2, 3):
        world.put(grouped(number, "n1", "lab"))
    with Namespace("shields") as host, host.entered(), contextlib.closing(KernelTable()) as kernel:
        table = MulticastTable(Config(node_name="n1", state_dir=Path("/none")), kernel)
        table.keep(world, frozenset())
        assert "dup to" in host.sh("nft list ruleset")
        world.put(policy(app="p2", policyTypes=["Ingress", "Egress"]))
        table.keep(world, frozenset())
        assert "dup to" not in host.sh("nft list ruleset")


def test_an_address_has_left_its_group_when_its_next_pod_may_start():
    with lan("n1", "n2") as hosts, contextlib.ExitStack() as stack:
        introduce(hosts)
        site = Site(hosts, stack)
        address = site.addresses["near"]
        heir = {
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {"name": "heir", "namespace": "other"},
            "spec": {"nodeName": "n1", "containers": []},
            "status": {"podIP": address},
        }
        answer = hosts["n1"].tell(remove=["Pod", "d", "n1-3"], put=[heir], rules_at_notice=True)
        assert "dup to" in answer["rules"][0]
        assert f"dup to {address}" not in answer["rules"][0]
        site.expect("far")
