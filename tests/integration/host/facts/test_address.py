"""The host's own address, followed through real changes in a namespace of its own."""

from __future__ import annotations

import pytest
import trio

from edgek.agent.daemon import joined_network
from edgek.cluster.security.trust import ADDRESS_FILE, FOLDER, choose_address, chosen_network
from edgek.host.facts.address import device_addresses, node_address, node_address_ipv6, vpn_towards
from edgek.host.facts.addresswatch import AddressWatch
from edgek.util.files import write_private
from tests.support.network.netns import Namespace, skip_unless_possible
from tests.support.paths import FIXTURES

pytestmark = pytest.mark.netns


@pytest.fixture
def host():
    skip_unless_possible()
    with Namespace("address") as ns, ns.entered():
        ns.sh("ip link add eth0 type veth peer name far0")
        ns.sh("ip link set eth0 up")
        ns.sh("ip link set far0 up")
        yield ns


def changed(host: Namespace, *commands: str, until: str) -> list[str]:
    """What listeners were told while those commands ran, one after another."""
    told: list[str] = []

    async def main() -> None:
        watch = AddressWatch.of("")
        arrived = trio.Event()

        def heard(address: str) -> None:
            told.append(address)
            if address == until:
                arrived.set()

        watch.listen(heard)
        async with trio.open_nursery() as nursery:
            await nursery.start(watch.run)
            for command in commands:
                host.sh(command)
            with trio.fail_after(10):
                await arrived.wait()
            nursery.cancel_scope.cancel()

    trio.run(main)
    return told


def test_a_host_that_boots_before_its_network_is_told_of_it(host: Namespace) -> None:
    assert changed(host, "ip address add 192.0.2.7/24 dev eth0", until="192.0.2.7") == ["192.0.2.7"]


def test_another_lease_is_another_address(host: Namespace) -> None:
    host.sh("ip address add 192.0.2.7/24 dev eth0")
    told = changed(
        host,
        "ip address add 198.51.100.9/24 dev eth0",
        "ip address del 192.0.2.7/24 dev eth0",
        until="198.51.100.9",
    )
    assert told == ["198.51.100.9"]


def test_a_lost_address_moves_nobody(host: Namespace) -> None:
    host.sh("ip address add 192.0.2.7/24 dev eth0")
    told = changed(
        host,
        "ip address del 192.0.2.7/24 dev eth0",
        "ip address add 192.0.2.8/24 dev eth0",
        until="192.0.2.8",
    )
    assert told == ["192.0.2.8"]


def test_the_network_that_a_join_chose_wins_over_the_default_route(host: Namespace) -> None:
    host.sh("ip address add 10.0.2.15/24 dev far0")
    host.sh("ip route add default via 10.0.2.2")
    host.sh("ip address add 198.51.100.7/24 dev eth0")
    assert set(device_addresses()) == {"10.0.2.15", "198.51.100.7"}
    assert node_address() == "10.0.2.15"
    assert node_address("", "198.51.100.7") == "198.51.100.7"
    assert node_address("203.0.113.1", "198.51.100.7") == "203.0.113.1"
    host.sh("ip address del 198.51.100.7/24 dev eth0")
    assert node_address("", "198.51.100.7") == "10.0.2.15"
    host.sh("ip address add 198.51.100.8/24 dev eth0")
    assert node_address("", "198.51.100.7") == "198.51.100.8", "another lease"


def test_an_address_of_a_vpn_is_kept_while_its_device_is_missing(host: Namespace, tmp_path) -> None:
    def vpn(address: str) -> None:
        host.sh("ip tuntap add tun0 mode tun && ip link set tun0 up")
        host.sh(f"ip address add {address}/32 dev tun0")
        host.sh("ip route add 100.64.0.2 dev tun0 table 52")

    host.sh("ip address add 10.0.2.15/24 dev eth0 && ip route add default via 10.0.2.2")
    host.sh("ip rule add lookup 52")
    host.sh("ip link add br-1 type bridge && ip address add 172.18.0.1/16 dev br-1")
    vpn("100.64.0.1")
    assert device_addresses() == ("10.0.2.15", "100.64.0.1", "172.18.0.1")
    assert [vpn_towards(a) for a in ("100.64.0.2", "10.0.2.2", "::1")] == ["tun0", "", ""]
    (tmp_path / FOLDER).mkdir()
    choose_address(tmp_path, "10.0.2.15")
    assert joined_network(tmp_path) == ("10.0.2.15", "")
    choose_address(tmp_path, "100.64.0.1")
    assert joined_network(tmp_path) == ("100.64.0.1", "tun0")
    host.sh("ip link delete tun0")
    assert node_address("", *chosen_network(tmp_path)) == "100.64.0.1"
    assert node_address("10.0.2.15", *chosen_network(tmp_path)) == "10.0.2.15"
    vpn("100.64.0.9")
    assert node_address("", *chosen_network(tmp_path)) == "100.64.0.9", "after a new login"


@pytest.mark.parametrize(("name", "vpn"), [("address-1.json", ""), ("address-1-vpn.json", "wg0")])
def test_a_saved_choice_is_read(tmp_path, name: str, vpn: str) -> None:
    (tmp_path / FOLDER).mkdir()
    saved = FIXTURES / "join" / name
    write_private(tmp_path / FOLDER / ADDRESS_FILE, saved.read_bytes())
    assert chosen_network(tmp_path) == ("100.64.0.1", vpn)


def test_the_ipv6_address_that_others_know_is_one_that_lasts(host: Namespace) -> None:
    assert node_address_ipv6() == ""
    add = "ip -6 address add {} dev {} nodad {}"
    host.sh("ip link add eth1 type veth peer name far1")
    host.sh("ip link set eth1 up")
    host.sh("ip link set far1 up")
    host.sh("ip link add edgek0 type bridge")
    host.sh("ip link set edgek0 up")
    host.sh(add.format("fd65:6467:6b::a2a:101/128", "edgek0", ""))
    assert node_address_ipv6() == "", "the cluster's own"
    host.sh(add.format("fd12::1/64", "eth0", ""))
    assert node_address_ipv6() == "fd12::1"
    host.sh(add.format("2001:db8::1/64", "eth0", ""))
    assert node_address_ipv6() == "2001:db8::1"
    host.sh(add.format("2001:db8:1::1/64", "eth1", ""))
    host.sh("ip -6 route add default via 2001:db8:1::99 dev eth1")
    assert node_address_ipv6() == "2001:db8:1::1", "the way out"
    host.sh(add.format("2001:db8:1::2/64", "eth1", "preferred_lft 0"))
    host.sh("ip -6 address del 2001:db8:1::1/64 dev eth1")
    assert node_address_ipv6() != "2001:db8:1::2"


def test_a_router_that_comes_is_heard_of(host: Namespace) -> None:
    async def main() -> None:
        watch, told = AddressWatch.of_ipv6(carried=True), trio.Event()
        watch.listen(lambda _: told.set())
        async with trio.open_nursery() as nursery:
            await nursery.start(watch.run)
            host.sh("ip -6 address add 2001:db8::1/64 dev eth0 nodad")
            with trio.fail_after(10):
                await told.wait()
            assert watch.address == "2001:db8::1"
            nursery.cancel_scope.cancel()

    trio.run(main)
    assert AddressWatch.of_ipv6(carried=False).address == ""
