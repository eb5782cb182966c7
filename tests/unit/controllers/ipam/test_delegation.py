"""Delegation of address space: one node founds, others are admitted, removed, inherited from."""

from __future__ import annotations

import copy
import random

import pytest
from attrs import evolve

from edgek.api.cluster import AddressBlocks, Gift, Member, WireGuard
from edgek.api.codec import structure_lenient, unstructure
from edgek.api.core import Node, Service, ServicePort, ServiceSpec
from edgek.api.meta import ObjectKey, ObjectMeta
from edgek.cluster.cache.index import Index
from edgek.cluster.store.api import Allocate, Create, Delete, Replace
from edgek.controllers.ipam import member, rebalance
from edgek.controllers.ipam.delegation import (
    BLOCKS_FINALIZER,
    MemberSelf,
    PendingAllocations,
    admission,
    in_use,
    members,
    own_blocks,
    removal,
    set_blocks,
    successor,
)
from edgek.controllers.networking import service
from edgek.controllers.networking.service import allocate, ranges
from edgek.controllers.nodes import node
from edgek.errors import AlreadyExists, Conflict, NotFound, Unavailable
from edgek.host.facts.advertised_key import AdvertisedKey
from edgek.network.addresses import blocks
from edgek.network.addresses.blocks import common, contains, is_empty, returned, whole
from tests.support.benches.controllerkit import NODE, Bench, config, service_yaml

ME = MemberSelf(name=NODE, node_id="0123456789abcdef", public_key="key", first=True)


class Cluster(Bench):
    """The bench as the founder of a cluster."""

    def __init__(self, me=ME, **changes):
        self.me, self.pending, self.offered = me, PendingAllocations(), AdvertisedKey()
        super().__init__(conf=config(**changes))

    def boot(self):
        replaced = {"service", "node", "member"}
        kept = [c for c in self.controllers if c.name not in replaced]
        self.controllers = (
            *kept,
            service.make(self.config, self.me, self.pending),
            node.make(self.config, self._facts(), self.board, lambda: "", self.me, self.pending),
            member.make(self.config, self.me, self.pending, self.offered),
        )
        super().boot()

    def _facts(self):
        from tests.support.benches.controllerkit import facts

        return facts()

    def admit(self, name, **how):
        given, writes = admission(
            self.snapshot, self.config, self.me, self.pending,
            name=name, node_id="f" * 16, public_key="other", **how,
        )  # fmt: skip
        self.commit(*writes)
        self.settle()
        return given

    def remove(self, name, by=NODE):
        self.commit(*removal(self.snapshot, name, by, self.pending))
        self.settle()

    def member(self, name=NODE):
        return self.snapshot.get(Member, "", name)


def test_the_founder_owns_everything_and_its_node_has_the_first_block():
    c = Cluster()
    own = c.member()
    assert own.spec.blocks == whole(c.config)
    assert own.spec.node_id == ME.node_id
    assert own.spec.admitted_by is None
    assert c.node().spec.pod_cidr == "10.42.0.0/24"


def test_who_did_not_found_the_cluster_waits_to_be_a_member():
    c = Cluster(evolve(ME, first=False))
    assert c.member() is None
    assert c.node().spec.pod_cidr in (None, "")
    c.apply(service_yaml("web"))
    c.settle()
    assert c.service().spec.cluster_ip is None
    assert any("owns (0) is in use" in message for _, message in c.events())
    mine = Member(
        metadata=ObjectMeta(name=NODE),
        spec=evolve(
            Cluster().member().spec,
            blocks=AddressBlocks(
                pods=("10.42.128.0/17",), services=("10.43.128.0/17",), node_ports=("31000-31999",)
            ),
        ),
    )
    from edgek.controllers.runtime.writes import create

    c.commit(create(mine))
    c.settle()
    assert c.node().spec.pod_cidr == "10.42.128.0/24"
    assert int(c.service().spec.cluster_ip.split(".")[2]) >= 128


def test_a_member_says_what_its_network_offers_and_takes_it_back():
    c = Cluster()
    assert c.member().spec.wireguard is None
    before, link = c.member(), WireGuard(public_key="k", port=51871, signature="s")
    c.offered.publish(link)
    c.settle()
    assert c.member().spec == evolve(before.spec, wireguard=link)
    c.admit("b")  # what others write of it leaves it alone
    assert c.member().spec.wireguard == link
    changed = evolve(link, port=4242)
    c.offered.publish(changed)
    c.settle()
    assert c.member().spec.wireguard == changed
    c.offered.publish(None)
    c.settle()
    assert c.member().spec.wireguard is None
    assert c.member().metadata.resource_version != before.metadata.resource_version


def test_before_the_network_has_spoken_a_standing_offer_stays():
    c = Cluster()
    c.offered.publish(WireGuard(public_key="k", port=51871, signature="s"))
    c.settle()
    standing = c.member()
    c.offered = AdvertisedKey()  # the agent starts anew
    c.boot()
    c.settle()
    assert c.member() == standing


def test_a_founder_that_was_removed_does_not_found_again():
    c = Cluster()
    c.admit("b")
    c.remove(NODE, by="b")
    own = c.member()
    assert own.metadata.deletion_timestamp is not None
    assert own.spec.heir == "b"
    assert own_blocks(c.snapshot, c.config, c.me, c.pending) is None


def test_an_admission_halves_what_is_free_and_stays_off_what_is_in_use():
    c = Cluster()
    for n in range(20):
        c.apply(service_yaml(f"s{n}", extra="  type: NodePort\n"))
    c.settle()
    given = c.admit("b")
    own, other = c.member(), c.member("b")
    assert other.spec.blocks == given
    assert other.spec.admitted_by == NODE
    assert other.spec.lineage == (NODE,)
    assert BLOCKS_FINALIZER in other.metadata.finalizers
    assert is_empty(common(own.spec.blocks, given))
    assert returned(own.spec.blocks, given) == whole(c.config)
    assert contains(own.spec.blocks, in_use(c.snapshot, c.pending))


def test_after_an_admission_services_come_out_of_what_was_kept():
    c = Cluster(service_cidr="10.43.0.0/26", node_port_min=30000, node_port_max=30031)
    given = c.admit("b")
    for n in range(40):
        c.apply(service_yaml(f"s{n}", extra="  type: NodePort\n"))
    c.settle()
    got = [s.spec for s in c.snapshot.list(Service) if s.spec.cluster_ip]
    assert 20 < len(got) < 40
    used = AddressBlocks(services=tuple(f"{s.cluster_ip}/32" for s in got))
    assert is_empty(common(used, given))
    said = [m for reason, m in c.events() if reason == "ClusterIPNotAllocated"]
    assert "edgek node remove" in said[0]


def test_what_a_person_states_may_be_anywhere():
    c = Cluster()
    given = c.admit("b")
    assert given.services == ("10.43.128.0/17",)
    c.apply(service_yaml("web", extra="  clusterIP: 10.43.200.7\n"))
    c.settle()
    assert c.service().spec.cluster_ip == "10.43.200.7"


def test_a_choice_in_flight_is_not_given_away():
    c = Cluster(service_cidr="10.43.0.0/26")
    every = {f"10.43.0.{n}" for n in range(32, 63)}
    c.pending.chosen[ObjectKey("Service", "d", "s")] = frozenset(every)
    given = c.admit("b")
    assert is_empty(common(given, AddressBlocks(services=tuple(f"{a}/32" for a in every))))


def test_a_grant_in_flight_is_not_chosen_from():
    c = Cluster()
    c.pending.given["b"] = AddressBlocks(services=("10.43.0.0/16",))
    c.apply(service_yaml("web"))
    c.settle()
    assert c.service().spec.cluster_ip is None
    with pytest.raises(Unavailable, match="admission of b is not on disk"):
        c.admit("c")


def test_two_admissions_that_cross_do_not_both_win():
    c = Cluster()
    who = {"node_id": "f" * 16, "public_key": ""}
    _, first = admission(c.snapshot, c.config, c.me, PendingAllocations(), name="b", **who)
    _, second = admission(c.snapshot, c.config, c.me, PendingAllocations(), name="c", **who)
    c.commit(*first)
    with pytest.raises(Conflict):
        c.commit(*second)
    assert c.member("c") is None


def test_a_name_is_admitted_once_and_again_after_its_removal():
    c = Cluster()
    c.admit("b")
    with pytest.raises(AlreadyExists):
        c.admit("b")
    c.remove("b")
    assert c.member("b") is None
    c.admit("b")


def test_a_new_host_of_a_removed_name_does_not_create_its_folders():
    c = Cluster()
    c.admit("b")
    marks = {"edgek.dev/node": "b"}
    claim = {"namespace": "default", "name": "data", "uid": "of-the-claim"}
    spec = {"hostPath": {"path": "/srv/data", "type": "DirectoryOrCreate"}, "claimRef": claim}
    spec |= {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}}
    meta = {"name": "folder", "annotations": marks}
    key = ObjectKey("PersistentVolume", "", "folder")
    c.commit(Create(key, {"apiVersion": "v1", "kind": key.kind, "metadata": meta, "spec": spec}))
    c.remove("b")
    assert "edgek.dev/created" not in c.snapshot.find(key).metadata.annotations
    c.admit("b")
    assert "edgek.dev/created" in c.snapshot.find(key).metadata.annotations


def test_a_member_whose_successor_is_removed_gets_another():
    c = Cluster()
    c.admit("b")
    c.commit(*removal(c.snapshot, "b", "b", c.pending))  # n1 has not acted yet
    extra = a_member("d", "n1")
    from edgek.controllers.runtime.writes import create

    c.commit(create(extra))
    c.commit(*removal(c.snapshot, NODE, "d", c.pending))
    assert successor(c.member("b"), members(c.snapshot)) == "d"


def test_a_removal_under_way_is_named():
    c = Cluster()
    c.admit("b")
    c.commit(*removal(c.snapshot, "b", NODE, c.pending))
    with pytest.raises(Conflict, match="node n1 has not taken over"):
        c.admit("b")
    with pytest.raises(NotFound):
        c.remove("nobody")


def test_blocks_of_a_removed_member_come_back_to_who_admitted_it():
    c = Cluster()
    c.admit("b")
    c.remove("b")
    assert c.member().spec.blocks == whole(c.config)
    assert any(reason == "AddressesInherited" for reason, _ in c.events())


def test_in_use_when_removed_is_not_handed_out_again():
    c = Cluster()
    c.admit("b")
    c.apply(service_yaml("web", extra="  clusterIP: 10.43.200.7\n"))
    c.remove("b")
    lost = blocks.minus(whole(c.config), c.member().spec.blocks)
    assert lost == AddressBlocks(services=("10.43.200.7/32",))


def test_a_member_deleted_by_hand_is_inherited_too():
    c = Cluster()
    c.admit("b")
    c.delete(Member, "b", namespace="")
    c.settle()
    assert c.member().spec.blocks == whole(c.config)


def test_a_later_member_has_the_better_claim():
    c = Cluster()
    c.advance(5)
    c.admit("b")
    key = ObjectKey(Member.KIND, "", "b")
    c.commit(Allocate(key, {"spec.blocks.pods": ["10.42.0.0/16"]}))
    c.settle()
    assert c.member().spec.blocks.pods == ()
    assert any(reason == "AddressesYielded" for reason, _ in c.events())


def test_a_node_whose_block_is_somebody_elses_takes_another_or_says_why_not():
    c = Cluster()
    key = ObjectKey(Member.KIND, "", NODE)
    c.commit(Allocate(key, {"spec.blocks.pods": ["10.42.64.0/18"]}))
    c.settle()
    assert c.node().spec.pod_cidr == "10.42.64.0/24"
    c.commit(Allocate(key, {"spec.blocks.pods": []}))
    c.settle()
    assert c.node().spec.pod_cidr == "10.42.64.0/24"
    assert any(reason == "PodBlockNotAllocated" for reason, _ in c.events())


def a_member(name, *lineage, heir=None, leaving=False):
    from datetime import UTC, datetime

    at = datetime(2026, 1, 1, tzinfo=UTC) if leaving else None
    meta = ObjectMeta(name=name, deletion_timestamp=at, finalizers=(BLOCKS_FINALIZER,))
    spec = evolve(Member(metadata=meta).spec, lineage=lineage, heir=heir)
    return Member(metadata=meta, spec=spec)


@pytest.mark.parametrize(
    ("gone", "others", "expected"),
    [
        (a_member("c", "b", "a"), [a_member("b"), a_member("a")], "b"),
        (a_member("c", "b", "a"), [a_member("b", leaving=True), a_member("a")], "a"),
        (a_member("c", "b", "a"), [a_member("a")], "a"),
        (a_member("c", "b", "a"), [a_member("d")], None),
        (a_member("c", "b", heir="d"), [a_member("d")], "d"),
        (a_member("c", "b", heir="d"), [a_member("d", leaving=True)], None),
        (a_member("c", "c"), [], None),
    ],
)
def test_the_successor_is_the_nearest_of_the_lineage_that_is_still_there(gone, others, expected):
    everyone = {m.metadata.name: m for m in (gone, *others)}
    assert successor(gone, everyone) == expected


# --- a cluster with partitions ------------------------------------------------------------------

SMALL = config(
    pod_cidr="10.0.0.0/25",
    node_pod_prefix=28,
    service_cidr="10.1.0.0/27",
    node_port_min=30000,
    node_port_max=30015,
)


class DelegatingNode:
    """What one node knows, and the writes of delegation applied to it. Registers with their
    number of changes: the higher one is the later, as each has one writer."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.me = MemberSelf(name=name, node_id=name, first=name == "n0")
        self.pending = PendingAllocations()
        self.members: dict[str, tuple[int, Member]] = {}
        self.ended: set[str] = set()
        self.services: dict[str, Service] = {}
        self.deleted: set[str] = set()
        self.nodes: dict[str, Node] = {}

    def snapshot(self) -> Index:
        index = Index([Member, Service, Node])
        for version, m in self.members.values():
            index.put(evolve(m, metadata=evolve(m.metadata, resource_version=str(version))))
        for obj in (*self.services.values(), *self.nodes.values()):
            index.put(obj)
        return index

    def apply(self, writes) -> None:
        for write in writes:
            name = write.key.name
            match write:
                case Create(doc=doc):
                    self.members[name] = (0, structure_lenient(doc))
                case Allocate(fields=fields):
                    version, old = self.members[name]
                    doc = copy.deepcopy(unstructure(old))
                    for path, value in fields.items():
                        *steps, last = path.split(".")
                        at = doc
                        for step in steps:
                            at = at.setdefault(step, {})
                        at[last] = value
                    self.members[name] = (version + 1, structure_lenient(doc))
                case Replace(doc=doc):
                    version, old = self.members[name]
                    new = structure_lenient(doc)
                    held = ("blocks", "wants", "gifts", "taken")
                    own = {field: getattr(old.spec, field) for field in held}
                    spec = evolve(new.spec, **own)
                    at = old.metadata.deletion_timestamp
                    meta = evolve(new.metadata, deletion_timestamp=at)
                    self.members[name] = (version, evolve(new, spec=spec, metadata=meta))
                    if at is not None and not meta.finalizers:
                        self._end(name)
                case Delete():
                    version, old = self.members[name]
                    meta = evolve(a_member("x", leaving=True).metadata, name=name)
                    self.members[name] = (version, evolve(old, metadata=meta))

    def _end(self, name: str) -> None:
        self.ended.add(name)
        self.members.pop(name, None)

    def hear(self, other: DelegatingNode, *, blocks: bool = True, rest: bool = True) -> None:
        """What the other knows reaches us: all of it, or without what members did to their own
        blocks, or without Services and Nodes (logs of different origins overtake each other)."""
        for name in other.ended:
            self._end(name)
        for name, (version, theirs) in other.members.items():
            mine = self.members.get(name)
            if name not in self.ended and (mine is not None or blocks):
                given = version if blocks else -1
                both = (version, theirs) if mine is None else _merged(mine, theirs, given)
                self.members[name] = both
        if rest:
            self.deleted |= other.deleted
            both_services = {**self.services, **other.services}
            self.services = {k: v for k, v in both_services.items() if k not in self.deleted}
            self.nodes |= other.nodes

    def work(self) -> None:
        """The member controller until it rests."""
        for _ in range(50):
            made = (self.snapshot(), SMALL, self.me, self.pending, AdvertisedKey())
            result = member.reconcile_member(*made)
            if not result.writes:
                return
            self.apply(result.writes)
        raise AssertionError("no rest")


def _merged(mine: tuple[int, Member], theirs: Member, version: int) -> tuple[int, Member]:
    newest = theirs if version > mine[0] else mine[1]
    leaving = next((m for m in (mine[1], theirs) if m.metadata.deletion_timestamp), newest)
    spec = evolve(
        newest.spec,
        heir=mine[1].spec.heir or theirs.spec.heir,
        released=mine[1].spec.released or theirs.spec.released,
    )
    return max(version, mine[0]), evolve(newest, metadata=leaving.metadata, spec=spec)


class Partitions:
    """Hosts hear of each other in any order or not at all. A member is removed by one that has
    heard all it did. No address is ever held by two. One seed, one history."""

    def __init__(self, seed: int) -> None:
        self.rng = random.Random(seed)
        self.count, self.made = 1, 0
        self.hosts = {"n0": DelegatingNode("n0")}
        self.hosts["n0"].work()
        self.holders: dict[str, str] = {}
        self.log: list[str] = []

    def step(self) -> None:
        acts = (self.hear, self.hear, self.admit, self.take_pod_block, self.make_services)
        self.rng.choice((*acts, self.delete_service, self.remove))()
        self.no_two_own_the_same()

    def hear(self) -> None:
        a, b = self._two()
        blocks_too, rest = self.rng.random() < 0.5, self.rng.random() < 0.5
        self.log.append(f"{a.name} hears {b.name} blocks={blocks_too} rest={rest}")
        a.hear(b, blocks=blocks_too, rest=rest)
        a.work()

    def admit(self) -> None:
        donor, name = self._one(), f"n{self.count}"
        try:
            _, writes = admission(
                donor.snapshot(), SMALL, donor.me, donor.pending,
                name=name, node_id=name, public_key="",
            )  # fmt: skip
        except Unavailable:
            return
        self.log.append(f"{donor.name} admits {name}")
        self.count += 1
        donor.apply(writes)
        self.hosts[name] = DelegatingNode(name)
        self.hosts[name].hear(donor, rest=False)

    def take_pod_block(self) -> None:
        host = self._one()
        own = own_blocks(host.snapshot(), SMALL, host.me, host.pending)
        if own is None or host.name in host.nodes:
            return
        taken = [n.spec.pod_cidr for n in host.nodes.values()]
        cidr = next(blocks.pod_blocks(own, 28, taken), None)
        if cidr is not None:
            made = Node(metadata=ObjectMeta(name=host.name))
            host.nodes[host.name] = evolve(made, spec=evolve(made.spec, pod_cidr=cidr))
            self._hold(cidr, host.name)

    def make_services(self) -> None:
        host = self._one()
        for _ in range(self.rng.randint(1, 4)):
            self._make_service(host)

    def delete_service(self) -> None:
        host = self._one()
        if host.services:
            key = self.rng.choice(sorted(host.services))
            del host.services[key]
            host.deleted.add(key)
            self.holders = {k: v for k, v in self.holders.items() if v != key}

    def remove(self) -> None:
        by, gone = self._two()
        by.hear(gone)
        if by is gone or own_blocks(by.snapshot(), SMALL, by.me, by.pending) is None:
            return
        self.log.append(f"{by.name} removes {gone.name}")
        by.apply(removal(by.snapshot(), gone.name, by.name, by.pending))
        by.work()
        del self.hosts[gone.name]
        self.holders = {k: v for k, v in self.holders.items() if v != gone.name}
        for host in self.hosts.values():
            host.nodes.pop(gone.name, None)

    def no_two_own_the_same(self) -> None:
        together = AddressBlocks()
        for host in self.hosts.values():
            own = own_blocks(host.snapshot(), SMALL, host.me, host.pending)
            if own is not None:
                assert is_empty(common(together, own)), host.name
                together = returned(together, own)

    def heal(self) -> None:
        """After a full sync all agree and every removal completes; one whose successor was
        removed by somebody who did not know of it when it is asked for again."""
        self._tell_all()
        one = next(iter(self.hosts.values()))
        for name in sorted(set(members(one.snapshot())) - set(self.hosts)):
            one.apply(removal(one.snapshot(), name, one.name, one.pending))
        self._tell_all()
        for host in self.hosts.values():
            assert sorted(members(host.snapshot())) == sorted(self.hosts)

    def _tell_all(self) -> None:
        hosts = list(self.hosts.values())
        for _ in range(len(hosts) + 2):
            for a in hosts:
                for b in hosts:
                    a.hear(b)
                a.work()
        self.no_two_own_the_same()

    def _make_service(self, host: DelegatingNode) -> None:
        self.made += 1
        key = f"s{self.made}"
        spec = ServiceSpec(type="NodePort", ports=(ServicePort(port=80),))
        made = Service(metadata=ObjectMeta(name=key, namespace="d", uid=key), spec=spec)
        own = own_blocks(host.snapshot(), SMALL, host.me, host.pending)
        given = ranges(SMALL).within(own or AddressBlocks())
        for write in allocate(made, host.snapshot(), given).writes:
            ip, port = (write.fields.get(f) for f in ("spec.clusterIP", "spec.ports.0.nodePort"))
            ports = (ServicePort(port=80, node_port=port),)
            host.services[key] = evolve(made, spec=evolve(spec, cluster_ip=ip, ports=ports))
            for value in (ip, port):
                if value is not None:
                    self._hold(str(value), key)

    def _hold(self, what: str, who: str) -> None:
        assert what not in self.holders, f"{what} of {self.holders[what]} handed out to {who}"
        self.holders[what] = who

    def _one(self) -> DelegatingNode:
        return self.hosts[self.rng.choice(sorted(self.hosts))]

    def _two(self) -> tuple[DelegatingNode, DelegatingNode]:
        one = self._one()
        others = sorted(set(self.hosts) - {one.name}) or [one.name]
        return one, self.hosts[self.rng.choice(others)]


@pytest.mark.parametrize("seed", range(60))
def test_no_history_hands_out_one_address_twice(seed, monkeypatch):
    monkeypatch.setattr(blocks, "SERVICES_LOW", 2)
    monkeypatch.setattr(blocks, "PORTS_LOW", 2)
    world = Partitions(seed)
    try:
        for _ in range(40):
            world.step()
        world.heal()
    except AssertionError as e:
        raise AssertionError(f"seed {seed}: {e}\n" + "\n".join(world.log)) from e


# --- transfers ------------------------------------------------------------------------------------


def admitted(donor: DelegatingNode, name: str) -> DelegatingNode:
    who = {"name": name, "node_id": name, "public_key": ""}
    _, writes = admission(donor.snapshot(), SMALL, donor.me, donor.pending, **who)
    donor.apply(writes)
    made = DelegatingNode(name)
    made.hear(donor)
    return made


def exhausted() -> tuple[DelegatingNode, DelegatingNode]:
    """n0 has admitted until it had nothing left; n1 was the first and is the richest."""
    n0 = DelegatingNode("n0")
    n0.work()
    made = Node(metadata=ObjectMeta(name="n0"))
    n0.nodes["n0"] = evolve(made, spec=evolve(made.spec, pod_cidr="10.0.0.0/28"))
    n1 = admitted(n0, "n1")
    for n in range(2, 9):
        try:
            admitted(n0, f"n{n}")
        except Unavailable:
            break
    else:
        raise AssertionError("it never ran out")
    return n0, n1


def own(host: DelegatingNode) -> Member:
    return host.members[host.name][1]


def test_who_has_run_out_is_given_half_by_the_richest_and_nothing_is_left_over(monkeypatch):
    monkeypatch.setattr(blocks, "SERVICES_LOW", 2)
    monkeypatch.setattr(blocks, "PORTS_LOW", 2)
    n0, n1 = exhausted()
    n0.work()
    assert "pods" in own(n0).spec.wants
    before = own(n1).spec.blocks
    n1.hear(n0)
    n1.work()
    (transfer,) = own(n1).spec.gifts
    assert transfer.to == "n0"
    assert contains(before, transfer.blocks)
    assert is_empty(common(own(n1).spec.blocks, transfer.blocks))
    n0.hear(n1)
    n0.work()
    assert contains(own(n0).spec.blocks, transfer.blocks)
    assert own(n0).spec.wants == ()
    n1.hear(n0)
    n1.work()
    assert own(n1).spec.gifts == ()
    n0.hear(n1)
    n0.work()
    assert own(n0).spec.taken == ()
    admitted(n0, "n99")


def test_a_transfer_is_taken_once_however_often_it_is_seen(monkeypatch):
    monkeypatch.setattr(blocks, "SERVICES_LOW", 2)
    monkeypatch.setattr(blocks, "PORTS_LOW", 2)
    n0, n1 = exhausted()
    n0.work()
    n1.hear(n0)
    n1.work()
    (transfer,) = own(n1).spec.gifts
    n0.hear(n1)
    n0.work()
    n0.apply(set_blocks(own(n0), blocks.minus(own(n0).spec.blocks, transfer.blocks)))  # given away
    n0.work()
    assert is_empty(common(own(n0).spec.blocks, transfer.blocks))
    assert own(n0).spec.taken == (transfer.id,)


def test_a_lone_member_asks_nobody():
    c = Cluster(pod_cidr="10.42.0.0/24")
    before = c.store.revision()
    c.advance(3600)
    assert c.member().spec.wants == ()
    assert c.store.revision() == before


def test_gifts_on_their_way_have_a_limit():
    waiting = tuple(
        Gift(id=str(n), to=f"x{n}", blocks=AddressBlocks()) for n in range(rebalance.TRANSFERS_MAX)
    )
    donor = a_member("n1")
    donor = evolve(donor, spec=evolve(donor.spec, blocks=whole(SMALL), gifts=waiting))
    asks = a_member("n2")
    asks = evolve(asks, spec=evolve(asks.spec, wants=("pods",)))
    takers = {g.to: a_member(g.to) for g in waiting}
    everyone = {"n1": donor, "n2": asks, **takers}
    assert rebalance.shared(donor, everyone, AddressBlocks(), 28) == ()
    fewer = evolve(donor, spec=evolve(donor.spec, gifts=waiting[1:]))
    assert rebalance.shared(fewer, {**everyone, "n1": fewer}, AddressBlocks(), 28) != ()
