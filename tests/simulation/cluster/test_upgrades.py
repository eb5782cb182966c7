"""Hosts are upgraded in any order, while upgrades are undone, links are cut and disks are full.

Each host has a real store, and this version's hosts run `agent/peers/levels.py` and the admission
step. The hosts run the previous release at first, or an older one whose agents are stopped. In
some runs an accepted host goes back to the previous release, if that still opens its store.

Checked throughout
    undone     a host that `install` has not accepted has a store that its previous version opens,
               unless it has gone back before, which the others may have missed
    early      no store has this level before `install` has accepted every host once
    beside     no agent raises its store to this level while it hears an older member
After everything has healed and every host is upgraded
    locked     every Member has this level and the lock-out, and every store has this level
    admitted   every host admits a feature of this level
    rest       no Member has a conflict, and nothing more is written
"""

from contextlib import suppress
from itertools import permutations
from random import Random
from types import SimpleNamespace

import pytest
import trio
import trio.testing

from edgek.agent.peers import levels
from edgek.api import codec
from edgek.api.levels import ANNOTATION, LEVEL, LEVEL_MIN, has_lock_out
from edgek.api.meta import ObjectKey
from edgek.cluster.cache.cache import Cache
from edgek.cluster.membership import Peer, State
from edgek.cluster.replication.foreign import Adopt
from edgek.cluster.store.api import Create, Replace
from edgek.cluster.store.layout import node_id
from edgek.config import Config
from edgek.controllers.admission.request import AdmissionRequest, Denied
from edgek.controllers.admission.steps import feature_level
from edgek.errors import StoreUnavailable
from edgek.host.facts.health import HealthRegistry
from tests.fakes.store import MemoryStore
from tests.simulation.cluster.agent import START
from tests.simulation.seeds import seeds
from tests.support.cluster.peerkit import Members

ACTS = 80
NEWER = {"volumes": [{"name": "a", "hostPath": {"path": "/dev/0:1"}}]}


class Host:
    def __init__(self, name: str, previous: int) -> None:
        self.name, self.previous = name, previous
        self.level = previous  # of the installed program
        self.is_accepted = self.is_cut_off = False
        self.has_gone_back = False
        self.store = MemoryStore(
            cluster_id="sim", node_key=name, clock=lambda: START + trio.current_time()
        )
        self.members = Members(Peer(name=name, node_id=node_id(name)))
        self.agent = trio.CancelScope()

    @property
    def is_reachable(self) -> bool:
        return self.level >= LEVEL_MIN and not self.is_cut_off

    @property
    def must_stay_open(self) -> bool:
        hears_older = any(peer.level < LEVEL for peer in self.members.view.others())
        return hears_older and self.store.level < LEVEL

    async def run(self, scope: trio.CancelScope) -> None:
        with scope:
            health = HealthRegistry()
            await levels.run(self.store, Cache(), self.members, health, lambda: self.is_accepted)

    def restart(self, nursery: trio.Nursery, level: int) -> None:
        self.agent.cancel()
        self.level, self.agent = level, trio.CancelScope()
        if level == LEVEL:
            nursery.start_soon(self.run, self.agent)

    def go_back(self, nursery: trio.Nursery) -> None:
        """Install the previous release, which corrects its record. Raises StoreUnavailable."""
        if self.store.level > LEVEL_MIN:
            return
        old = self.store.get(key := ObjectKey("Member", "", self.name))
        meta = {**old["metadata"], "annotations": {ANNOTATION: str(LEVEL_MIN)}}
        self.store.commit_now([Replace(key, {**old, "metadata": meta}, base=old)])
        self.is_accepted, self.has_gone_back, self.previous = False, True, LEVEL_MIN
        self.restart(nursery, LEVEL_MIN)

    def use_newer_feature(self, name: str) -> None:
        """Raises Denied and StoreUnavailable."""
        doc = {"kind": "Pod", "metadata": {"name": name, "namespace": "default"}, "spec": NEWER}
        members = [codec.structure_lenient(it) for it in self.store.list("Member").docs]
        view = SimpleNamespace(list=lambda _: members)
        feature_level.check(AdmissionRequest(doc, None, view, Config(node_name=self.name)))
        self.store.commit_now([Create(ObjectKey("Pod", "default", name), doc)])

    def label(self, name: str, value: str) -> None:
        old = self.store.get(key := ObjectKey("Member", "", name))
        meta = old["metadata"]
        labels = {**meta.get("labels", {}), self.name: value}
        new = {**old, "metadata": {**meta, "labels": labels}}
        self.store.commit_now([Replace(key, new, base=old)])

    def replicate_to(self, other: Host) -> None:
        replica = self.store.replica
        for origin in sorted(replica.positions().keys() - {other.store.replica.origin}):
            after = other.store.replica.position(origin).seq
            if rows := replica.entries(origin, after, count_max=1000, bytes_max=1 << 20):
                other.store.commit_now([Adopt(origin, tuple(rows))])


def gossip(source: Host, target: Host) -> bool:
    """Return whether the target hears the source."""
    is_heard = source.is_reachable and target.is_reachable
    state = State.ALIVE if is_heard else State.DEAD
    peer = Peer(name=source.name, node_id=node_id(source.name), level=source.level, state=state)
    target.members.show(peer)
    return is_heard


def meet(source: Host, target: Host) -> None:
    """The target hears of the source by gossip, and gets its objects if it may."""
    if gossip(source, target) and target.level >= levels.required(source.store):
        with suppress(StoreUnavailable):
            source.replicate_to(target)


def found(rng: Random) -> list[Host]:
    previous = rng.choice((1, LEVEL_MIN - 1, LEVEL_MIN, LEVEL_MIN))
    hosts = [Host(f"n{number}", previous) for number in range(rng.randint(1, 4))]
    annotations = {ANNOTATION: str(previous)} if previous > 1 else {}
    for host in hosts:
        doc = {"metadata": {"annotations": annotations}, "spec": {"nodeID": node_id(host.name)}}
        hosts[0].store.commit_now([Create(ObjectKey("Member", "", host.name), doc)])
    for host in hosts[1:]:
        hosts[0].replicate_to(host)
    return hosts


def act(what: str, rng: Random, nursery: trio.Nursery, hosts: list[Host], number: int) -> None:
    host = rng.choice(hosts)
    if what == "link":
        host.is_cut_off = rng.random() < 0.3
    elif what == "disk":
        host.store.refuse("the disk is full" if rng.random() < 0.3 else "")
    elif what == "label" and host.level >= LEVEL_MIN:
        host.label(rng.choice(hosts).name, str(number))
    elif host.level < LEVEL:
        host.restart(nursery, LEVEL if what == "install" else host.level)
    elif what == "use":
        host.use_newer_feature(f"pod-{number}")
    elif what == "back" and host.is_accepted:
        host.go_back(nursery)
        for other in hosts:  # Gossip is ahead of the record, while other upgrades end.
            if other is not host and other.level == LEVEL:
                gossip(host, other)
                other.is_accepted = other.is_accepted or rng.random() < 0.5
    elif what == "crash":
        host.restart(nursery, LEVEL)
    elif not host.is_accepted and rng.random() < 0.4:
        host.restart(nursery, host.previous)
    else:
        host.is_accepted = True


async def calm(hosts: list[Host]) -> None:
    for _ in range(4):
        for source, target in permutations(hosts, 2):
            meet(source, target)
        await trio.sleep(2 * levels.RETRY_S)


async def live(seed: int) -> None:
    rng = Random(f"upgrades {seed}")
    hosts = found(rng)
    # An object of this level raises a store too, so some runs have none.
    acts = ("install", "install", "crash", "label", "link", "disk")
    acts += rng.choice((("use", "use"), ("back",), ("use", "back")))
    async with trio.open_nursery() as nursery:
        for number in range(ACTS):
            with suppress(Denied, StoreUnavailable):
                act(rng.choice(acts), rng, nursery, hosts, number)
            beside_older = [host for host in hosts if host.must_stay_open]
            await trio.sleep(rng.choice((0.01, 1.1, 6.1)))
            assert all(host.store.level < LEVEL for host in beside_older), "beside"
            for source, target in permutations(hosts, 2):
                if rng.random() < 0.5:
                    meet(source, target)
            never_accepted = [it for it in hosts if not (it.is_accepted or it.has_gone_back)]
            for host in never_accepted:
                assert host.store.level <= host.previous, "undone"
                assert all(other.store.level < LEVEL for other in hosts), "early"

        for host in hosts:
            host.is_accepted, host.is_cut_off = True, False
            host.store.refuse("")
            if host.level < LEVEL:
                host.restart(nursery, LEVEL)
        await calm(hosts)
        revisions = [host.store.revision() for host in hosts]
        await calm(hosts)
        assert [host.store.revision() for host in hosts] == revisions, "rest"
        for host in hosts:
            assert not list(host.store.replica.all_conflicts()), "rest"
            assert host.store.level == LEVEL, "locked"
            for member in host.store.list("Member").docs:
                assert (levels.recorded(member), has_lock_out(member)) == (LEVEL, True), "locked"
            host.use_newer_feature(f"last-{host.name}")
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("seed", seeds(100))
def test_an_upgrade_can_be_undone_until_it_is_accepted_and_then_locks_older_agents_out(seed):
    trio.run(live, seed, clock=trio.testing.MockClock(autojump_threshold=0))
