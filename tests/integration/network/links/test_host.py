"""The node's device and pods' pairs, for real: built, adopted, repaired, removed."""

from __future__ import annotations

import json
import os
import pwd
import shutil
import socket
from types import SimpleNamespace

import pytest
import trio

from edgek.config import Config
from edgek.errors import NetworkUnavailable
from edgek.host.runtime.exec.nsexec import open_zygote
from edgek.network.ipv6_support import detect_ipv6
from edgek.network.links import peers as peerlinks
from edgek.network.links.host import DUMP_TRIES, NODE_DEVICE, Links, host_end
from edgek.network.links.peers import PeerLinks
from edgek.network.links.pods import PodNetwork
from edgek.network.route_plan import How, KernelRoute, RoutePlan
from tests.support.network.netns import Echo, Pod, ask, python_in, skip_unless_possible, topology

pytestmark = pytest.mark.netns
BLOCK, SERVICES = "10.42.0.0/24", "10.43.0.0/16"


@pytest.fixture
def net():
    skip_unless_possible()
    with topology() as (host, outside), host.entered():
        yield host, outside


@pytest.fixture
def links(net):
    made = Links()
    yield made
    made.close()


@pytest.fixture
def pods(net):
    made: list[Pod] = []

    def make(**kw) -> Pod:
        made.append(Pod(net[0], **kw))
        return made[-1]

    yield make
    for pod in made:
        pod.close()


@pytest.fixture
async def zygote(net):
    async with open_zygote() as made:
        yield made


@pytest.fixture
async def network(zygote):
    made = PodNetwork(detect_ipv6(Config(node_name="n1")).prefix, zygote)
    yield made
    made.close()


def test_the_node_device_carries_the_gateway_and_routes_without_carrier(net, links):
    host, _ = net
    links.ensure_node(BLOCK, SERVICES)
    addr = json.loads(host.sh(f"ip -j addr show {NODE_DEVICE}"))[0]
    assert [(a["local"], a["prefixlen"]) for a in addr["addr_info"]] == [("10.42.0.1", 32)]
    assert "UP" in addr["flags"]
    got = json.loads(host.sh("ip -j route get 10.43.7.7"))[0]
    assert (got["dev"], got["prefsrc"]) == (NODE_DEVICE, "10.42.0.1")
    assert host.sh("cat /proc/sys/net/ipv4/ip_forward") == "1\n"
    assert ask(host, "tcp", "10.42.0.77", 80) == ("No route to host", "")


def test_ensuring_again_changes_nothing_and_repairs_what_differs(net, links):
    host, _ = net
    links.ensure_node(BLOCK, SERVICES)
    addresses, routes = host.sh("ip addr"), host.sh("ip route")
    links.ensure_node(BLOCK, SERVICES)
    assert (host.sh("ip addr"), host.sh("ip route")) == (addresses, routes)
    host.sh(f"ip addr add 10.9.9.9/24 dev {NODE_DEVICE}")
    host.sh(f"ip route del {SERVICES}")
    host.sh("ip route del unreachable " + BLOCK)
    host.sh("sysctl -qw net.ipv4.ip_forward=0")
    links.ensure_node(BLOCK, SERVICES)
    assert host.sh("ip route") == routes
    assert "10.9.9.9" not in host.sh("ip addr")
    assert f"{SERVICES} dev {NODE_DEVICE}" in host.sh("ip route")
    assert host.sh("cat /proc/sys/net/ipv4/ip_forward") == "1\n"
    host.sh(f"ip link del {NODE_DEVICE}")
    links.ensure_node(BLOCK, SERVICES)
    assert "10.42.0.1" in host.sh(f"ip addr show {NODE_DEVICE}")


def test_a_node_that_gets_another_block_moves_its_gateway(net, links):
    host, _ = net
    links.ensure_node(BLOCK, SERVICES)
    links.ensure_node("10.42.9.0/24", SERVICES)
    shown = host.sh(f"ip -o -4 addr show {NODE_DEVICE}")
    assert "10.42.9.1/32" in shown
    assert "10.42.0.1" not in shown
    assert "src 10.42.9.1" in host.sh(f"ip route show {SERVICES}")
    routes = host.sh("ip route")
    assert "unreachable 10.42.9.0/24" in routes
    assert BLOCK not in routes


@pytest.mark.parametrize("interruptions", [1, DUMP_TRIES])
def test_a_listing_that_a_new_device_interrupts_begins_again(net, links, interruptions):
    """The kernel sends 120 devices in many parts, and marks those that follow a change."""
    host, _ = net
    names = sorted(host_end(str(number)) for number in range(60))
    pairs = (f"link add {name} type veth peer name p{name}\n" for name in names)
    host.sh("ip -batch -", "".join(pairs))
    begun = []

    def change_at_the_first(link):
        if link["index"] == 1:
            begun.append(link)
            if len(begun) <= interruptions:
                host.sh(f"ip link add new{len(begun)} type bridge")
        return link.get_attr("IFLA_IFNAME") in names or len(begun) <= interruptions

    if interruptions < DUMP_TRIES:
        found = links.read("get_links", match=change_at_the_first)
        assert sorted(link.get_attr("IFLA_IFNAME") for link in found) == names
    else:
        with pytest.raises(NetworkUnavailable, match="keep changing"):
            links.read("get_links", match=change_at_the_first)
    assert [end.name for end in links.host_ends()] == names


def test_asking_for_a_device_that_has_gone_can_be_retried(links):
    with pytest.raises(NetworkUnavailable, match="ENODEV"):
        links.read("get_links", 9999)


def test_a_switch_that_cannot_be_set_is_named(tmp_path, net):
    with pytest.raises(NetworkUnavailable, match="ip_forward"):
        Links(proc=tmp_path).sysctl("ipv4/ip_forward", "1")
    (tmp_path / "ipv4").mkdir()
    (tmp_path / "ipv4" / "ip_forward").mkdir()
    with pytest.raises(NetworkUnavailable, match="Is a directory"):
        Links(proc=tmp_path).sysctl("ipv4/ip_forward", "1")


async def test_pods_reach_each_other_and_the_host_and_are_routed_not_bridged(
    net, links, pods, network
):
    host, _ = net
    links.ensure_node(BLOCK, SERVICES)
    a, b = pods(), pods()
    await network.attach("uid-a", a.pid, "10.42.0.2")
    await network.attach("uid-b", b.pid, "10.42.0.3")
    echo = Echo(b, "10.42.0.3", 8080, "b")
    try:
        assert ask(a, "tcp", "10.42.0.3", 8080) == ("b", "10.42.0.2")
        assert ask(a, "udp", "10.42.0.3", 8080) == ("b", "10.42.0.2")
        assert ask(host, "tcp", "10.42.0.3", 8080)[0] == "b"
    finally:
        echo.close()
    assert " master " not in host.sh("ip -o link")
    assert "10.42.0.2 dev " + host_end("uid-a") in host.sh("ip route")
    assert network.attached() == {"uid-a": "10.42.0.2", "uid-b": "10.42.0.3"}


async def test_the_pod_takes_the_uplinks_mtu(net, pods, network):
    host, _ = net
    host.sh("ip link set up0 mtu 1400")
    host.sh("ip route add default via 192.0.2.2")
    pod = pods()
    await network.attach("u", pod.pid, "10.42.0.2")
    assert json.loads(pod.sh("ip -j link show eth0"))[0]["mtu"] == 1400
    assert json.loads(host.sh(f"ip -j link show {host_end('u')}"))[0]["mtu"] == 1400


async def test_attaching_again_adopts_and_repairs(net, pods, network, zygote):
    host, _ = net
    pod = pods()
    await network.attach("u", pod.pid, "10.42.0.2")
    index = json.loads(host.sh(f"ip -j link show {host_end('u')}"))[0]["ifindex"]
    host.sh("ip route del 10.42.0.2")
    host.sh(f"ip link set {host_end('u')} down")
    successor = PodNetwork(detect_ipv6(Config(node_name="n1")).prefix, zygote)
    await successor.attach("u", pod.pid, "10.42.0.2")
    successor.close()
    assert json.loads(host.sh(f"ip -j link show {host_end('u')}"))[0]["ifindex"] == index
    assert f"10.42.0.2 dev {host_end('u')}" in host.sh("ip route")


def make_half_a_pair(links, pod):
    """Do what an agent leaves that dies after its first step."""
    with open(f"/proc/{pod.pid}/ns/net", "rb") as namespace:
        links.create("u", namespace.fileno(), 1500)


async def test_an_unfinished_pair_is_finished_and_not_counted_before(net, links, pods, network):
    pod = pods()
    make_half_a_pair(links, pod)
    assert network.attached() == {}
    await network.attach("u", pod.pid, "10.42.0.2")
    assert network.attached() == {"u": "10.42.0.2"}
    assert "10.42.0.2/32" in pod.sh("ip addr show eth0")
    assert "PERMANENT" in pod.sh("ip neigh show 169.254.1.1")
    assert "UP" in pod.sh("ip link show lo")


async def test_a_pod_restarted_in_a_new_namespace_gets_a_new_pair(net, pods, network):
    old, new = pods(), pods()
    await network.attach("u", old.pid, "10.42.0.2")
    await network.attach("u", new.pid, "10.42.0.2")
    assert "10.42.0.2/32" in new.sh("ip addr show eth0")
    assert "eth0" not in old.sh("ip link")
    await network.attach("u", new.pid, "10.42.0.5")
    assert "10.42.0.5/32" in new.sh("ip addr show eth0")
    assert "10.42.0.2" not in new.sh("ip addr show eth0")


async def test_detach_removes_the_pair_and_again_is_fine(net, pods, network):
    host, _ = net
    pod = pods()
    await network.attach("u", pod.pid, "10.42.0.2")
    await network.detach("u")
    await network.detach("u")
    assert network.attached() == {}
    assert "10.42.0.2" not in host.sh("ip route")


async def test_only_what_certainly_serves_nobody_is_swept(net, links, pods, network):
    host, _ = net
    for uid, address in (("known", "2"), ("dead", "3"), ("stranger", "4")):
        await network.attach(uid, pods().pid, f"10.42.0.{address}")
    host.sh(f"ip link add {host_end('never-moved')} type veth peer name tmp0")
    host.sh("ip link add foreign0 type veth peer name foreign1")
    kept = links.sweep({"known"}, lambda uid: uid == "dead")
    assert [e.uid for e in kept] == ["stranger"]
    assert set(network.attached()) == {"known", "stranger"}
    assert host_end("never-moved") not in host.sh("ip link")
    assert "foreign0" in host.sh("ip link")


async def test_a_dead_process_is_a_clear_error(network):
    with pytest.raises(NetworkUnavailable, match="no such process"):
        await network.attach("u", 2**22 - 7, "10.42.0.2")


async def test_a_refusal_inside_the_pod_carries_ips_words(net, links, pods, network):
    pod = pods()
    make_half_a_pair(links, pod)
    with pytest.raises(NetworkUnavailable, match="configure network of pid"):
        await network._inside(pod.pid, "address replace nonsense dev eth0\n")


UNPRIVILEGED = """
import os, trio
from edgek.config import Config
from edgek.network.links.host import Links
from edgek.network.ipv6_support import detect_ipv6
from edgek.network.links.pods import PodNetwork
from edgek.host.runtime.exec.nsexec import open_zygote
caps = [l for l in open("/proc/self/status") if l.startswith("CapEff")][0].split()[1]
assert int(caps, 16) == 1 << 12, caps
assert os.getuid() != 0
links = Links()
links.ensure_node("10.42.0.0/24", "10.43.0.0/16")
async def main():
    async with open_zygote() as zygote:
        network = PodNetwork(detect_ipv6(Config(node_name="n1")).prefix, zygote)
        await network.attach("u", PID, "10.42.0.2")
        await network.attach("u", PID, "10.42.0.2")
        print(network.attached())
trio.run(main)
"""


def test_an_unprivileged_user_with_one_capability_is_enough(net, pods):
    if not shutil.which("setpriv"):
        pytest.skip("needs setpriv (util-linux)")
    host, _ = net
    user = pwd.getpwnam("nobody")
    drop = f"setpriv --reuid {user.pw_uid} --regid {user.pw_gid} --clear-groups"
    pod = pods(prefix=drop, flags="-Urn")
    done = python_in(
        host,
        f"{drop} --inh-caps +net_admin --ambient-caps +net_admin",
        UNPRIVILEGED.replace("PID", str(pod.pid)),
    )
    assert done.returncode == 0, done.stderr
    assert done.stdout == "{'u': '10.42.0.2'}\n"
    assert "10.42.0.2/32" in sh_in(pod)
    sock = host.socket(socket.SOCK_STREAM)
    sock.settimeout(2)
    with pytest.raises(ConnectionRefusedError):  # the pod's own kernel answered
        sock.connect(("10.42.0.2", 9))
    sock.close()


def sh_in(pod: Pod) -> str:
    from tests.support.network.netns import sh

    return sh(f"nsenter -U -n --preserve-credentials -t {pod.pid} ip addr show eth0")


def test_host_ends_fit_the_kernels_name_limit():
    assert len(host_end(str(os.urandom(8)))) == 13


def test_where_nothing_leads_says_nothing_of_the_mtu(net, links):
    host, _ = net
    for kind, number in (("unreachable", 1), ("prohibit", 2), ("blackhole", 3)):
        host.sh(f"ip route add {kind} 198.51.100.{number}")
        assert links.path_mtu([f"198.51.100.{number}"]) == links.uplink_mtu(), kind


def test_routes_to_peers_stay_where_the_kernel_has_no_ipv6(net, links, monkeypatch):
    """Asked for the routes of a family that it does not know, it tells those of all others."""
    unknown = SimpleNamespace(AF_INET=socket.AF_INET, AF_INET6=socket.AF_X25)
    monkeypatch.setattr(peerlinks, "socket", unknown)
    links.ensure_node(BLOCK, SERVICES)
    peers = PeerLinks(links)
    plan = RoutePlan(routes=frozenset({KernelRoute("10.42.0.0/16", How.UNREACHABLE)}))
    peers.apply(plan, source="10.42.0.1")
    assert "unreachable 10.42.0.0/16" in net[0].sh("ip route")
    assert peers.remove()
    assert "10.42.0.0/16" not in net[0].sh("ip route")


@pytest.mark.parametrize(
    "change", ["route add 128.0.0.0/1 dev tun0", "rule add table 7", "link set eth0 down"]
)
async def test_each_way_to_a_tunnel_ends_the_wait_for_a_pods_routes(net, pods, network, change):
    pod = pods(flags="-Urn")
    await network.attach("uid", pod.pid, "10.42.0.2")
    pod.sh("ip link add tun0 type veth peer name far")
    pod.sh("ip link set tun0 up")
    pod.sh("ip route add default dev tun0 table 7")
    pod.sh("ip route add default dev tun0 metric 9")
    await trio.sleep(1.5)  # The kernel reports a device's carrier up to a second late.

    async with network.watch_routes(pod.pid) as wait_for_change:
        assert not await network.is_tunnelled(pod.pid)
        net[0].sh("ip route add unreachable 10.9.9.0/24")
        with trio.move_on_after(0.2) as quiet:
            await wait_for_change()
        assert quiet.cancelled_caught

        pod.sh(f"ip {change}")
        with trio.fail_after(30):
            await wait_for_change()
        assert await network.is_tunnelled(pod.pid)


async def test_the_routes_of_an_ended_pod_cannot_be_watched(pods, network):
    pod = pods(flags="-Urn")
    pod.close()
    with pytest.raises(NetworkUnavailable, match="watch the routes"):
        async with network.watch_routes(pod.pid):
            pass
