"""A pod's LAN address between real namespaces: two hosts on a switch, and dnsmasq on the switch."""

import json
import socket
import subprocess
from contextlib import AsyncExitStack, ExitStack, closing, contextmanager
from types import SimpleNamespace

import pytest
import trio
import trio.testing

from edgek.host.runtime.exec.nsexec import open_zygote
from edgek.network.links.host import Links
from edgek.network.links.lan_device import LanOutcome, Wish
from edgek.network.links.pods import PodNetwork
from tests.support.network.netns import Namespace, Pod, skip_unless_possible

pytestmark = pytest.mark.netns
RANGES = ("10.42.0.0/16", "10.43.0.0/16")
MAC, OWN, ROUTER, HOST = "02:00:00:00:00:53", "192.0.2.53", "192.0.2.1", "192.0.2.11"
LIMIT_S = 60


@pytest.fixture
async def lan():
    """`pod(n)` makes a pod of host n. The test's thread is on the switch, and the LAN's client."""
    skip_unless_possible()
    async with AsyncExitStack() as stack:
        switch = stack.enter_context(Namespace("switch"))
        switch.sh("ip -batch -", f"link add br0 up type bridge\naddress add {ROUTER}/24 dev br0\n")
        hosts = [stack.enter_context(Namespace(f"host{n}")) for n in range(2)]
        for n, host in enumerate(hosts):
            switch.sh(f"ip link add port{n} up master br0 type veth peer up0 netns {host.name}")
            host.sh("ip -batch -", f"link set up0 up\naddress add 192.0.2.1{n + 1}/24 dev up0\n")
        stack.enter_context(switch.entered())
        zygote = await stack.enter_async_context(open_zygote())

        async def pod(n):
            box, ip = stack.enter_context(closing(Pod(hosts[n]))), f"10.42.{n}.2"
            network = stack.enter_context(closing(PodNetwork("", zygote)))
            with hosts[n].entered():  # The thread for links starts here, and stays.
                with closing(Links()) as links:
                    links.ensure_node(f"10.42.{n}.0/24", RANGES[1])
                await network.attach(f"uid{n}", box.pid, ip)
            box.device = network.lan(f"uid{n}")

            async def keep(address=f"{OWN}/24", gateway="", mac=MAC):
                wish = Wish(box.pid, "up0", "web", mac, address, gateway)
                return await box.device.keep(wish, ip, RANGES)

            box.keep = keep
            return box

        yield SimpleNamespace(switch=switch, hosts=hosts, pod=pod)


def addresses(pod):
    links = json.loads(pod.sh("ip -j -4 address"))
    return [a for link in links if link["ifname"] == "net1" for a in link["addr_info"]]


def way(place, to):
    (route,) = json.loads(place.sh(f"ip -j route get {to}"))
    return route["dev"], route.get("gateway")


def peer_seen(client, server, address):
    """Connect to a low port, and return the address that the server sees."""
    with server.socket(socket.SOCK_STREAM) as ear, client.socket(socket.SOCK_STREAM) as mouth:
        ear.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        ear.bind(("", 445))
        ear.listen()
        mouth.settimeout(LIMIT_S)
        mouth.connect((address, 445))
        accepted, (source, _) = ear.accept()
        accepted.close()
        return source


async def until(condition):
    with trio.fail_after(LIMIT_S):
        while not condition():  # noqa: ASYNC110
            await trio.sleep(0.05)


@contextmanager
def dnsmasq(switch, folder, only):
    argv = ["nsenter", f"--net={switch.path}", "dnsmasq", "--no-daemon", "--conf-file=/dev/null",
            "--port=0", "--no-ping", "--dhcp-authoritative", f"--dhcp-range={only},{only},2m",
            f"--dhcp-leasefile={folder}/leases"]  # fmt: skip
    with subprocess.Popen(argv, stderr=subprocess.PIPE, text=True) as server, ExitStack() as stack:
        stack.callback(server.kill)
        assert any("IP range" in line for line in server.stderr)
        yield


async def test_the_lan_and_both_hosts_reach_a_fixed_address(lan):
    pod = await lan.pod(0)
    assert (
        await pod.keep(gateway=ROUTER) == LanOutcome(f"{OWN}/24") == await pod.keep(gateway=ROUTER)
    )
    assert peer_seen(lan.switch, pod, OWN) == ROUTER
    assert peer_seen(lan.hosts[0], pod, OWN) == HOST
    assert peer_seen(lan.hosts[1], pod, OWN) == "192.0.2.12"
    assert peer_seen(pod, lan.hosts[0], HOST) == "10.42.0.2"
    assert peer_seen(pod, lan.switch, ROUTER) == OWN
    assert MAC in lan.switch.sh(f"ip neighbour show {OWN}")
    assert way(pod, "198.51.100.1") == ("net1", ROUTER)
    assert way(pod, "10.43.0.10") == way(pod, f"{ROUTER} from 10.42.0.2") == ("eth0", "169.254.1.1")

    with pod.socket(socket.SOCK_DGRAM) as mouth, lan.switch.socket(socket.SOCK_DGRAM) as ear:
        group = socket.inet_aton("224.0.0.251") + socket.inet_aton(ROUTER)
        ear.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, group)
        ear.bind(("", 5353))
        ear.settimeout(LIMIT_S)
        mouth.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
        for to in ("224.0.0.251", "255.255.255.255", "192.0.2.255"):
            mouth.sendto(b"hello", (to, 5353))
            assert ear.recvfrom(9)[1][0] == OWN

    assert await pod.keep("192.0.2.54/24") == LanOutcome("192.0.2.54/24")
    assert [a["local"] for a in addresses(pod)] == ["192.0.2.54"]
    assert way(lan.hosts[0], OWN) == ("up0", None)
    await pod.device.remove(pod.pid)
    assert (addresses(pod), way(lan.hosts[0], "192.0.2.54")) == ([], ("up0", None))
    assert way(pod, ROUTER) == way(pod, "198.51.100.1") == ("eth0", "169.254.1.1")


async def test_an_address_or_mac_that_is_in_use_is_not_taken(lan):
    first, second = await lan.pod(0), await lan.pod(1)
    assert (await first.keep()).address
    for asked, words in (
        ({}, f"another pod has the MAC address {MAC}"),
        ({"address": "dhcp"}, f"another pod has the MAC address {MAC}"),
        ({"mac": "02:00:00:00:00:54"}, f"the machine {MAC} has {OWN}"),
        ({"mac": "02:00:00:00:00:54", "address": "192.0.2.12/24"}, "belongs to the host"),
    ):
        refused = await second.keep(**asked)
        assert (refused.reason, addresses(second)) == ("InUse", [])
        assert words in refused.message
    assert f"{MAC} dev port0" in lan.switch.sh("bridge fdb show"), "the probes drew no traffic"

    await first.device.remove(first.pid)
    lan.switch.sh("ip link set port1 down")
    await until(lambda: "LOWER_UP" not in lan.hosts[1].sh("ip link show up0"))
    assert (await second.keep()).reason == "NoCarrier"
    lan.switch.sh("ip link set port1 up")
    await until(lambda: "forwarding" in lan.switch.sh("bridge link show dev port1"))
    assert (await second.keep()).address
    assert f"{MAC} dev port1" in lan.switch.sh("bridge fdb show")


async def test_a_lease_is_renewed_follows_the_pod_and_can_be_withdrawn(lan, tmp_path):
    first, second = await lan.pod(0), await lan.pod(1)
    with dnsmasq(lan.switch, tmp_path, OWN):
        assert await first.keep("dhcp") == LanOutcome(f"{OWN}/24", 60)
        assert way(first, "198.51.100.1") == ("net1", ROUTER)
        first.sh(f"ip address change {OWN}/24 dev net1 valid_lft 90 preferred_lft 90")
        assert await first.keep("dhcp") == LanOutcome(f"{OWN}/24", 60)
        assert 0 < addresses(first)[0]["valid_life_time"] <= 120
        await first.device.remove(first.pid)
        assert await second.keep("dhcp") == LanOutcome(f"{OWN}/24", 60)
        await until(lambda: f"{MAC} {OWN} web" in (tmp_path / "leases").read_text())
    with dnsmasq(lan.switch, tmp_path, "192.0.2.99"):
        assert (await second.keep("dhcp")).address == "192.0.2.99/24"
        assert peer_seen(lan.hosts[1], second, "192.0.2.99") == "192.0.2.12"


async def test_a_deleted_route_is_restored_and_a_new_host_address_is_noticed(lan):
    pod, host, changed = await lan.pod(0), lan.hosts[0], trio.Event()
    await pod.keep()
    async with trio.open_nursery() as nursery:
        with host.entered():
            nursery.start_soon(pod.device.follow, changed.set)
            await trio.testing.wait_all_tasks_blocked()
        host.sh(f"ip route delete {OWN}")
        await until(lambda: way(host, OWN)[1] == "10.42.0.2")
        host.sh("ip -batch -", "address flush dev up0\naddress add 192.0.2.21/24 dev up0\n")
        await until(changed.is_set)
        nursery.cancel_scope.cancel()
    await pod.keep()
    assert peer_seen(host, pod, OWN) == "192.0.2.21"
    assert way(pod, HOST) == ("net1", None)
