"""Two hosts that reach each other only through a VPN, and a link that stalls for seconds.

The VPN is wireguard-go. The first host has the routing rules and the firewall of Tailscale
(wgengine/router and util/linuxfw in its source), and the second has what wg-quick makes. Both LANs
have the same subnet, and the switch passes only the VPN's own packets, which use IPv6.
"""

from __future__ import annotations

import json
import shutil
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.e2e.conftest import Node, cluster, hosts
from tests.e2e.harness.three_hosts import everywhere, members
from tests.support.objects.ingresses import ingress_yaml
from tests.support.polling import until

NAME = "vpn"
SIZE = 300_000
SERVE = f"mkdir /tmp/w; head -c {SIZE} /dev/urandom >/tmp/w/big; exec httpd -f -p 8080 -h /tmp/w"
TAILSCALE = """\
ip rule add pref 5210 fwmark 0x80000/0xff0000 lookup main
ip rule add pref 5230 fwmark 0x80000/0xff0000 lookup default
ip rule add pref 5250 fwmark 0x80000/0xff0000 unreachable
ip rule add pref 5270 lookup 52
iptables-nft -N ts-input
iptables-nft -A ts-input -i lo -s {address} -j ACCEPT
iptables-nft -A ts-input ! -i {device} -s 100.115.92.0/23 -j RETURN
iptables-nft -A ts-input ! -i {device} -s 100.64.0.0/10 -j DROP
iptables-nft -A ts-input -i {device} -j ACCEPT
iptables-nft -I INPUT -j ts-input
iptables-nft -N ts-forward
iptables-nft -A ts-forward -i {device} -j MARK --set-mark 0x40000/0xff0000
iptables-nft -A ts-forward -m mark --mark 0x40000/0xff0000 -j ACCEPT
iptables-nft -A ts-forward -o {device} -s 100.64.0.0/10 -j DROP
iptables-nft -A ts-forward -o {device} -j ACCEPT
iptables-nft -I FORWARD -j ts-forward
iptables-nft -t nat -A POSTROUTING -m mark --mark 0x40000/0xff0000 -j MASQUERADE
"""
pytestmark = [pytest.mark.long, pytest.mark.timeout(420)]


def sh(netns: str, script: str) -> str:
    argv = ["nsenter", f"--net=/run/netns/{netns}", "sh", "-ec", script]
    done = subprocess.run(argv, capture_output=True, text=True)
    assert done.returncode == 0, f"{script}\n{done.stderr}"
    return done.stdout


class Vpn:
    """One host's end of the VPN."""

    def __init__(self, node: Node, number: int, keys: Path) -> None:
        self.node, self.number, self.keys = node, number, keys
        self.device, self.address = f"{NAME}{number}", f"100.64.0.{number}"
        self.process: subprocess.Popen[bytes] | None = None
        sh(node.netns, f"""
            wg genkey | tee {keys}/{number} | wg pubkey >{keys}/{number}.pub
            ip address add fd00:90::{number}/64 dev eth0 nodad
            ip route add default via 10.90.0.254""")  # fmt: skip
        if number == 1:
            sh(node.netns, TAILSCALE.format(device=self.device, address=self.address))

    def up(self) -> None:
        netns, device, other = self.node.netns, self.device, 3 - self.number
        argv = ["nsenter", f"--net=/run/netns/{netns}", "wireguard-go", "-f", device]
        self.process = subprocess.Popen(argv, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        until(Path(f"/run/wireguard/{device}.sock").exists, "wireguard-go listens")
        mark, table = ("0x80000", "52") if self.number == 1 else ("0", "main")
        sh(netns, f"""
            wg set {device} private-key {self.keys}/{self.number} listen-port 41641 fwmark {mark} \
                peer $(cat {self.keys}/{other}.pub) allowed-ips 100.64.0.{other}/32 \
                endpoint [fd00:90::{other}]:41641
            ip address add {self.address}/32 dev {device}
            ip link set {device} mtu 1280 up
            ip route add 100.64.0.{other}/32 dev {device} table {table}""")  # fmt: skip

    def down(self) -> None:
        if self.process is not None:
            self.process.terminate()
            self.process.wait()
            self.process = None


@pytest.fixture
def sites(tmp_path: Path) -> Iterator[tuple[Node, ...]]:
    with hosts(2, NAME, "--apart") as nodes:
        sh(f"ek-{NAME}-sw", """
            nft add table bridge sites
            nft 'add chain bridge sites apart { type filter hook forward priority 0; }'
            nft add rule bridge sites apart ether type != ip6 drop""")  # fmt: skip
        yield nodes


def serve(node: Node, name: str, number: int) -> None:
    """A pod on that node, with a host port, and a Service of both families with a node port."""
    container = {
        "name": "web", "image": "localhost/edgek-hello:1", "command": ["sh", "-c", SERVE],
        "ports": [{"containerPort": 8080, "hostPort": 8000 + number}],
    }  # fmt: skip
    pod = {"nodeName": node.name, "terminationGracePeriodSeconds": 0, "containers": [container]}
    service = {
        "type": "NodePort", "ipFamilyPolicy": "RequireDualStack", "selector": {"app": name},
        "ports": [{"port": 80, "targetPort": 8080, "nodePort": 30000 + number}],
    }  # fmt: skip
    metadata = {"name": name, "labels": {"app": name}}
    for kind, spec in (("Pod", pod), ("Service", service)):
        node.apply(
            json.dumps({"apiVersion": "v1", "kind": kind, "metadata": metadata, "spec": spec})
        )
    node.edgek("wait", f"pod/{name}", "--for=condition=Ready")


def all_answer(first: Node, second: Node) -> None:
    """A large answer comes by every way that leads through the VPN."""

    def arrives(node: Node, *argv: str) -> None:
        fetch = ("sh", "-c", f"{' '.join(argv)} | wc -c")
        until(lambda: int(node.run(*fetch).stdout) == SIZE, f"{node.name}: {argv}", 30)

    for node, pod, far, here, there in ((first, "old", "new", 1, 2), (second, "new", "old", 2, 1)):
        ipv6 = node.json("get", "service", far)["spec"]["clusterIPs"][1]
        for host in (far, f"[{ipv6}]"):
            arrives(node, f"edgek exec {pod} -- timeout 5 wget -qO- http://{host}/big")
        for place in node.json("get", "pod", far)["status"]["podIPs"]:
            sh(node.netns, f"busybox ping -c3 -A -W2 -s4000 {place['ip']}")
        for port in (8000 + there, 30000 + there, 30000 + here, 80):
            arrives(node, f"curl -s -m5 http://100.64.0.{there}:{port}/big")


def addresses(node: Node) -> set[str]:
    return {member["address"] for member in node.json("members")["members"]}


@pytest.mark.skipif(not shutil.which("wireguard-go"), reason="needs wireguard-go")
def test_hosts_that_meet_only_through_a_vpn(sites: tuple[Node, Node], tmp_path: Path) -> None:
    first, second = sites
    serve(first, "old", 1)  # It has the LAN's MTU.
    with ExitStack() as stack:
        ends = [Vpn(node, number, tmp_path) for number, node in enumerate(sites, 1)]
        for end in ends:
            stack.callback(end.down)
            end.up()
        second.edgek("join", "-", input=first.edgek("token", "create"))
        everywhere(sites, lambda n: list(members(n).values()) == ["alive"] * 2)
        first.apply(ingress_yaml("any-host", "/ Prefix old:80"))
        serve(second, "new", 2)
        all_answer(first, second)
        first.settled()  # Tailscale's firewall is not taken for an obstacle.
        assert "The firewall" not in first.edgek("doctor", check=False)

        ends[0].down()
        until(lambda: "Bring up vpn1" in first.edgek("status", check=False), "status names it")
        cluster("restart", first.name, name=NAME)  # The agent starts before the device.
        until(lambda: "Bring up vpn1" in first.edgek("status", check=False), "and again")
        assert addresses(first) - {""} <= {"100.64.0.1", "100.64.0.2"}
        ends[0].up()
        everywhere(sites, lambda n: list(members(n).values()) == ["alive"] * 2)
        all_answer(first, second)
        first.settled()
        assert addresses(first) == addresses(second) == {"100.64.0.1", "100.64.0.2"}
        assert " mtu 1280 " in sh(first.netns, "ip link show edgek-vx")


def test_stalls_that_recur_are_no_deaths() -> None:
    with hosts(2, "stalls") as nodes:
        first, second = nodes

        def stall(seconds: float) -> set[str]:
            seen, end = set(), time.monotonic() + seconds
            cluster("cut", second.name, name="stalls")
            while time.monotonic() < end:
                seen.add(members(first)[second.name])
            cluster("mend", name="stalls")
            everywhere(nodes, lambda n: set(members(n).values()) == {"alive"})
            return seen

        assert "dead" in stall(8)
        stall(6)
        for _ in range(2):
            assert stall(9) - {"alive"} == {"suspect"}
        cluster("kill", second.name, name="stalls")
        until(lambda: members(first)[second.name] == "dead", "a power cut is still noticed", 30)
