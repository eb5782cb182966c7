"""One contract, two tables: what the kernel does with a transaction, the fake does too."""

from __future__ import annotations

import time

import attrs
import pytest

from edgek.api.meta import ObjectKey
from edgek.errors import NetworkUnavailable
from edgek.network.nftables.dataplane import Dataplane
from edgek.network.nftables.desired_state import DesiredState
from edgek.network.nftables.expressions import ENDPOINTS, SERVICES, TCP, UDP
from edgek.network.nftables.kernel import Events, KernelTable
from edgek.network.nftables.nfnl import ELEMENTS_PER_MESSAGE_MAX, Batch, Drifted
from edgek.network.nftables.render import (
    Changes,
    Port,
    count_element,
    hairpins,
    packed,
    port_key,
    service_data,
    target,
)
from edgek.network.nftables.rules import program
from tests.fakes.nftables import FakeTable
from tests.support.network.netns import Namespace, skip_unless_possible

PODS, SERVICES_CIDR = "10.42.0.0/16", "10.43.0.0/16"
PROGRAMS = {
    "ip": program(PODS, SERVICES_CIDR),
    "inet": program(PODS, SERVICES_CIDR, ipv6_prefix="fd65:6467:6b::/96"),
}
FAMILY, PROGRAM = next(iter(PROGRAMS.items()))


@pytest.fixture(params=PROGRAMS, autouse=True)
def family(request, monkeypatch):
    """Of the table: IPv4's alone, or both."""
    monkeypatch.setattr(f"{__name__}.FAMILY", request.param)
    monkeypatch.setattr(f"{__name__}.PROGRAM", PROGRAMS[request.param])
    return request.param


@pytest.fixture
def host():
    skip_unless_possible()
    with Namespace("table") as ns, ns.entered():
        yield ns


@pytest.fixture(params=["fake", pytest.param("kernel", marks=pytest.mark.netns)])
def table(request):
    if request.param == "fake":
        yield FakeTable()
        return
    request.getfixturevalue("host")
    made = KernelTable()
    yield made
    made.close()


def port(n: int, endpoints: int, protocol: int = TCP) -> Port:
    key = port_key(bytes((10, 43, n >> 8, n & 255)), protocol, 80)
    return Port(
        key, b"".join(target(bytes((10, 42, n & 255, e + 2)), 8080) for e in range(endpoints))
    )


def owner(n: int) -> ObjectKey:
    return ObjectKey("Service", "default", f"s{n}")


def book_of(*ports: Port) -> DesiredState:
    desired = DesiredState()
    for n, p in enumerate(ports):
        desired.put(owner(n), (p,))
    return desired


def install(table, desired: DesiredState) -> None:
    table.install(PROGRAM, desired.counts(), desired.stream())


def test_nothing_stands_at_first(table):
    assert table.read() is None


def test_what_was_installed_is_read_back_and_runs_the_program(table):
    desired = book_of(port(1, 2), port(2, 3), port(3, 0))
    desired.set_hairpins(hairpins(["10.42.0.2"], "10.42.0.1"))
    install(table, desired)
    found = table.read()
    assert found is not None
    assert found.elements == desired.elements()
    assert found.counts() == {2, 3}
    assert found.runs(PROGRAM)
    assert not found.runs(program("10.99.0.0/16", SERVICES_CIDR))


def test_installing_replaces_everything(table):
    install(table, book_of(port(1, 2)))
    install(table, book_of(port(2, 1)))
    found = table.read()
    assert found.elements == book_of(port(2, 1)).elements()
    assert found.counts() == {1}


def test_a_change_adds_and_deletes_and_brings_its_chains(table):
    desired = book_of(port(1, 2))
    install(table, desired)
    desired.settle()
    desired.put(owner(1), (port(2, 5),))
    desired.put(owner(0), (port(1, 1),))
    wanted = desired.take()
    table.change(PROGRAM, wanted, wanted.counts - {2})
    found = table.read()
    shall = desired.elements()
    shall["counts"] |= dict([count_element(2)])  # its chain stands until it is replaced whole
    assert found.elements == shall
    assert found.counts() == {1, 2, 5}
    assert found.runs(PROGRAM)


def test_a_change_fails_whole(table):
    desired = book_of(port(1, 2))
    install(table, desired)
    before = table.read()
    absent = port(9, 1)
    good = (port(3, 2).key, service_data(2))
    with pytest.raises(Drifted, match="ENOENT"):
        table.change(PROGRAM, Changes({SERVICES.name: [good]}, {SERVICES.name: [absent.key]}), ())
    clash = (port(1, 2).key, service_data(7))
    with pytest.raises(Drifted, match="EEXIST"):
        table.change(PROGRAM, Changes({SERVICES.name: [good, clash]}, {}), ())
    assert table.read() == before
    table.change(PROGRAM, Changes({SERVICES.name: [good]}, {}), ())  # and the socket still works
    assert good[0] in table.read().elements[SERVICES.name]


def test_the_same_element_again_is_no_error(table):
    desired = book_of(port(1, 2))
    install(table, desired)
    same = (port(1, 2).key, service_data(2))
    table.change(PROGRAM, Changes({SERVICES.name: [same]}, {}), ())
    assert table.read().elements == desired.elements()


def test_changing_a_table_that_is_not_there_is_drift(table):
    with pytest.raises(Drifted):
        table.change(PROGRAM, Changes({SERVICES.name: [(port(1, 1).key, service_data(1))]}, {}), ())


def test_more_than_one_message_of_elements(table):
    many = ELEMENTS_PER_MESSAGE_MAX + 7
    desired = book_of(*(port(n, 1) for n in range(many)))
    install(table, desired)
    assert len(table.read().elements[SERVICES.name]) == many
    desired.settle()
    for n in range(many):
        desired.put(owner(n), ())
    wanted = desired.take()
    table.change(PROGRAM, wanted, ())
    assert table.read().elements[ENDPOINTS.name] == {}


def test_a_batch_over_its_limit_says_so(monkeypatch):
    monkeypatch.setattr("edgek.network.nftables.nfnl.BATCH_BYTES_MAX", 10_000)
    batch = Batch()
    with pytest.raises(NetworkUnavailable, match="at once"):
        batch.elements(SERVICES, ((port(n, 1).key, service_data(1)) for n in range(1000)))


# --- the dataplane over either table -------------------------------------------------------------


@pytest.fixture
def plane(table):
    return Dataplane(table, PROGRAM, time.perf_counter)


def test_a_new_dataplane_adopts_what_stands_without_touching_it(table, plane):
    for n in range(20):
        plane.desired.put(owner(n), (port(n, 2),))
    plane.apply()
    successor = Dataplane(table, PROGRAM, time.perf_counter)
    for n in range(20):
        successor.desired.put(owner(n), (port(n, 2),))
    successor.apply()
    assert successor.health.transactions == 0
    assert successor.health.elements == plane.health.elements == 61


def test_adoption_changes_only_what_differs(table, plane):
    plane.desired.put(owner(1), (port(1, 2),))
    plane.desired.put(owner(2), (port(2, 2),))
    plane.apply()
    successor = Dataplane(table, PROGRAM, time.perf_counter)
    successor.desired.put(owner(1), (port(1, 3),))
    successor.apply()
    assert successor.health.transactions == 1
    found = table.read()
    assert set(found.elements[SERVICES.name]) == {port(1, 3).key}
    assert len(found.elements[ENDPOINTS.name]) == 3


def test_another_program_is_replaced_in_one_transaction(table, plane):
    plane.desired.put(owner(1), (port(1, 2),))
    plane.apply()
    other = Dataplane(table, program("10.50.0.0/16", SERVICES_CIDR), time.perf_counter)
    other.desired.put(owner(1), (port(1, 2),))
    other.apply()
    assert other.health.transactions == 1
    assert table.read().runs(program("10.50.0.0/16", SERVICES_CIDR))


def test_a_flushed_table_heals_at_the_next_change(table, plane):
    plane.desired.put(owner(1), (port(1, 2),))
    plane.apply()
    if isinstance(table, FakeTable):
        table.flush()
    else:
        from tests.support.network.netns import sh

        sh("nft flush ruleset")
    plane.desired.put(owner(2), (port(2, 4),))
    plane.apply()
    assert table.read().elements == plane.desired.elements()
    assert plane.health.resyncs == 2


def test_stale_udp_flows_are_told_at_change_and_at_adoption(table, plane):
    both = port(1, 2, UDP)
    plane.desired.put(owner(1), (both,))
    assert {s.target for s in plane.apply()} == {b""}
    one = port(1, 1, UDP)
    plane.desired.put(owner(1), (one,))
    assert {s.target for s in plane.apply()} == {both.targets[8:]}
    successor = Dataplane(table, PROGRAM, time.perf_counter)
    assert {s.target for s in successor.apply()} == {one.targets}


# --- only the kernel -----------------------------------------------------------------------------


@pytest.mark.netns
def test_rules_are_as_many_at_one_and_at_thirty_thousand_services(host):
    if FAMILY == "ip":
        pytest.skip("once is enough: the other has these rules, too")
    table = KernelTable()
    rules = []
    for many in (1, 30_000):
        desired = DesiredState()
        for n in range(many):
            desired.put(owner(n), (port(n, 2),))
        install(table, desired)
        found = table.read()
        assert len(found.elements[SERVICES.name]) == many
        rules.append({name: len(whys) for name, whys in found.rules.items()})
    table.close()
    assert rules[0] == rules[1]


@pytest.mark.netns
def test_the_table_of_an_earlier_agent_goes_whatever_family_it_has(host):
    table, before = KernelTable(), next(f for f in PROGRAMS if f != FAMILY)
    table.install(PROGRAMS[before], (), ())
    table.try_out(PROGRAM)
    assert host.sh("nft list tables") == f"table {before} edgek\n"
    install(table, book_of(port(1, 2)))
    assert host.sh("nft list tables") == f"table {FAMILY} edgek\n"
    host.sh(f"nft add table {before} edgek")  # by an older one that was started meanwhile
    assert not table.read().runs(PROGRAM)
    install(table, book_of(port(1, 2)))
    assert table.read().runs(PROGRAM)
    assert table.remove()
    assert host.sh("nft list tables") == ""
    table.close()


@pytest.mark.netns
def test_nft_can_list_what_we_made(host):
    table = KernelTable()
    desired = book_of(port(1, 2), *(attrs.evolve(port(n, 2), affinity_s=60) for n in (2, 3)))
    desired.set_hairpins(hairpins(["10.42.0.2"], "10.42.0.1"))
    install(table, desired)
    shown = host.sh("nft list ruleset")
    assert "10.43.0.1 . tcp . 80" in shown
    assert "numgen random mod 2 map @endpoints" in shown
    host.sh("nft -j list ruleset")
    table.close()


@pytest.mark.netns
def test_foreign_tables_stay_as_they_are(host):
    host.sh("nft -f -", "table ip theirs { chain c { type filter hook forward priority 0; }; }\n")
    host.sh("nft -f -", "table arp edgek { set s { type ipv4_addr; elements = { 1.2.3.4 }; }; }\n")
    before = host.sh("nft list table ip theirs") + host.sh("nft list table arp edgek")
    table = KernelTable()
    install(table, book_of(port(1, 2)))
    install(table, book_of(port(1, 3)))
    assert host.sh("nft list table ip theirs") + host.sh("nft list table arp edgek") == before
    table.close()


@pytest.mark.netns
@pytest.mark.parametrize(
    "tamper",
    [
        "delete table ip edgek",
        "flush chain ip edgek dispatch",
        "add rule ip edgek postrouting counter",
        "chain ip edgek filter-forward { policy drop; }",
        "flush map ip edgek endpoints",
        "add element ip edgek refused { 1.2.3.4 . tcp . 5 }",
        "flush ruleset",
    ],
)
def test_whatever_others_do_to_our_table_is_noticed_and_undone(host, tamper):
    table = KernelTable()
    events = Events(table.port_id)
    plane = Dataplane(table, PROGRAM, time.perf_counter)
    plane.desired.put(owner(1), (port(1, 2),))
    plane.apply()
    good = table.read()
    assert not events.read().any  # our own transactions do not wake us
    host.sh("nft -f -", tamper.replace("ip edgek", f"{FAMILY} edgek") + "\n")
    assert table.read() != good
    assert events.read().ours
    plane.distrust()
    plane.apply()
    assert table.read() == good
    events.close()
    table.close()


@pytest.mark.netns
def test_others_in_their_own_tables_are_heard_but_not_ours(host):
    table = KernelTable()
    events = Events(table.port_id)
    host.sh("nft add table ip theirs")
    touched = events.read()
    assert (touched.ours, touched.any) == (False, True)
    events.close()
    table.close()


@pytest.mark.netns
def test_a_flood_of_events_counts_as_ours(host):
    table = KernelTable()
    events = Events(table.port_id)
    for n in range(4):
        items = ", ".join(f"10.{n}.{i >> 8}.{i & 255}" for i in range(20_000))
        host.sh(
            "nft -f -",
            f"table ip t{n} {{ set s {{ type ipv4_addr; elements = {{ {items} }}; }}; }}\n",
        )
    assert events.read().ours
    events.close()
    table.close()


def test_addresses_that_are_none_are_no_addresses():
    assert [packed(a) for a in ("None", "", "::1", "1.2.3", "1.2.3.256", "a.b.c.d")] == [None] * 6
