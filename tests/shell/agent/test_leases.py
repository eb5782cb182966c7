"""When a node's fencing starts, where its voter list comes from, and what it passes on."""

from __future__ import annotations

import sys
from contextlib import AsyncExitStack, asynccontextmanager
from types import SimpleNamespace
from typing import Any

import pytest
import trio
import trio.testing
from attrs import evolve

from edgek.agent import leases as shell
from edgek.agent.leases import Leases
from edgek.agent.peers.directory import PeerIdentity
from edgek.api.cluster import Member, MemberSpec
from edgek.api.meta import ObjectMeta
from edgek.cluster.fencing import disk, stream
from edgek.cluster.membership import Peer, State
from edgek.config import Config
from edgek.errors import BadRequest, NotFound, PeerUnavailable, Unavailable
from edgek.host.facts.health import HealthRegistry
from edgek.pods.dependencies import LeaseRequest
from tests.support.cluster.peerkit import Members

CLUSTER = "00000000-0000-4000-8000-00000000fe2c"
IDS = {f"n{i}": f"{i:016x}" for i in range(1, 20)}


class Net:
    """Nodes that reach each other in memory, through their `serve`."""

    def __init__(self, nursery: trio.Nursery, path) -> None:
        self.nursery, self.path = nursery, path
        self.nodes: dict[str, Node] = {}
        self.removed: set[str] = set()
        self.pods: list[str] = []
        self.members = [
            Member(
                metadata=ObjectMeta(name=name),
                spec=MemberSpec(node_id=IDS[name], lineage=() if name == "n1" else ("n1",)),
            )
            for name in ("n1", "n2", "n3")
        ]

    async def add(self, name: str, *, founder: bool = False) -> Node:
        node = self.nodes[name] = Node(self, name, founder)
        await node.start()
        return node


class Node:
    def __init__(self, net: Net, name: str, founder: bool) -> None:
        self.net, self.name = net, name
        state = net.path / name
        state.mkdir(exist_ok=True)
        self.config = Config(node_name=name, state_dir=state, run_dir=state / "run", lease_s=2.0)
        self.record = state / disk.NAME
        self.health = HealthRegistry()
        self.membership = Members(Peer(name=name, node_id=IDS[name]))
        self.dialled: list[str] = []
        self.dials = trio.Event()
        self.trust = trust = SimpleNamespace(
            node_id=IDS[name], node_name=name, cluster_id=CLUSTER, founder=founder
        )
        snapshot = SimpleNamespace(
            list=lambda kind: net.members if kind is Member else net.pods,
            presence=SimpleNamespace(behind=None),
            find=lambda _key: None,
            is_deleted=lambda key: key.name in net.removed,
        )
        cache = SimpleNamespace(snapshot=snapshot)
        self.leases = Leases(
            self.config, trust, SimpleNamespace(open=self._open), cache,  # type: ignore[arg-type]
            self.membership, self.health,
        )  # fmt: skip

    async def start(self) -> None:
        await self.net.nursery.start(self.leases.run)

    async def _open(self, peer: Peer, protocol: str) -> Any:
        assert protocol == stream.ALPN
        self.dialled.append(peer.name)
        self.dials.set()
        other = self.net.nodes.get(peer.name)
        if other is None:
            raise PeerUnavailable(f"talk to {peer.name}: nobody there")
        mine, theirs = trio.testing.memory_stream_pair()
        who = PeerIdentity(self.name, IDS[self.name], "", "")
        self.net.nursery.start_soon(other.leases.serve, theirs, who)
        return mine

    def sees(self, *names: str) -> None:
        self.membership.show(*(Peer(name=n, node_id=IDS[n], address="192.0.2.1") for n in names))

    def misses(self, name: str) -> None:
        self.membership.show(Peer(name=name, node_id=IDS[name], state=State.DEAD))

    def want(self, uid: str = "u1", pids: tuple[int, ...] = ()) -> None:
        self.leases.want(LeaseRequest(uid, "Pod/default/once", 0.0, (f"libpod-{uid}",), pids))

    @property
    def fencing(self):
        return self.leases._fencing


@asynccontextmanager
async def network(path):
    with trio.fail_after(60):
        async with trio.open_nursery() as nursery:
            yield Net(nursery, path)
            nursery.cancel_scope.cancel()


async def until(node: Node, condition) -> None:
    while not condition():
        fencing = node.fencing
        if fencing is None:
            await node.leases._up.wait()
        else:
            await fencing.wait_changed()


def test_it_is_named_as_the_package_names_it():
    assert shell.PROTOCOL == stream.ALPN
    assert shell.FENCING_FILE == disk.NAME


async def test_a_lone_node_without_a_reason_starts_and_writes_nothing(tmp_path):
    async with network(tmp_path) as net:
        node = await net.add("n1", founder=True)
        node.leases.adopted()
        assert (await node.leases.voters())["epoch"] == 0
        await trio.testing.wait_all_tasks_blocked()
        assert node.fencing is None
        assert node.leases.statistics() is None
        assert not node.record.exists()
        assert node.health.parts == {}


async def test_the_founder_makes_the_first_list_at_its_first_reason(tmp_path):
    async with network(tmp_path) as net:
        node = await net.add("n1", founder=True)
        node.want()
        await node.leases._up.wait()
        said = await node.leases.voters()
        assert (said["voters"], said["leaseSeconds"], said["changing"]) == (["n1"], 2.0, False)
        assert node.record.exists()


async def test_the_founder_makes_the_list_when_it_meets_the_first_other_host(tmp_path):
    """By the time a person says `edgek voters set` it has long noted others, or started again."""
    async with network(tmp_path) as net:
        founder = await net.add("n1", founder=True)
        founder.trust.founder = False  # others are noted as soon as they are met
        founder.sees("n2")
        await founder.leases._up.wait()
        assert (await founder.leases.voters())["voters"] == ["n1"]
    async with network(tmp_path) as net:
        again = await net.add("n1")
        await net.add("n2")
        again.sees("n2")
        said = await again.leases.set_voters(["n1", "n2"], None)
        assert said["voters"] == ["n1", "n2"]


async def test_a_host_that_joined_makes_no_list_however_many_it_meets(tmp_path):
    async with network(tmp_path) as net:
        joined = await net.add("n2")
        joined.sees("n1", "n3")
        await trio.testing.wait_all_tasks_blocked()
        assert joined.fencing is None
        assert not joined.record.exists()


async def test_a_cluster_that_is_older_than_fencing_gets_its_list_on_everybodys_word(tmp_path):
    async with network(tmp_path) as net:
        one, _ = await net.add("n1"), await net.add("n2")
        one.sees("n2")
        one.want()
        await until(one, lambda: one.fencing is not None and one.fencing.without_voter_list)
        await trio.testing.wait_all_tasks_blocked()
        assert one.leases.voters_known() == (), "n3 may hold a lease"
        await net.add("n3")
        one.sees("n3")
        await until(one, lambda: one.leases.voters_known() == ("n1",))


@pytest.mark.parametrize("removed", [True, False])
async def test_another_founds_it_only_if_the_founder_is_known_to_be_removed(tmp_path, removed):
    async with network(tmp_path) as net:
        net.members, net.removed = net.members[1:], {"n1"} if removed else set()
        two, three = await net.add("n2"), await net.add("n3")
        two.sees("n3")
        three.sees("n2")
        three.want()
        await until(two, lambda: two.fencing is not None and two.fencing.without_voter_list)
        await trio.testing.wait_all_tasks_blocked()
        assert two.leases.voters_known() == (("n2",) if removed else ())
        assert "n3" not in three.leases.voters_known()


async def test_a_member_learns_the_list_from_the_founder_whom_its_question_starts(tmp_path):
    async with network(tmp_path) as net:
        founder = await net.add("n1", founder=True)
        other = await net.add("n2")
        other.sees("n3", "n1")
        other.want()
        await until(other, lambda: other.fencing is not None and other.fencing.epoch.number)
        assert (await other.leases.voters())["voters"] == ["n1"]
        assert founder.record.exists()


async def test_the_list_is_waited_for_although_fencing_has_already_started(tmp_path):
    async with network(tmp_path) as net:
        founder, other = await net.add("n1", founder=True), await net.add("n2")
        for node in (founder, other):
            node.want()
            await node.leases._up.wait()
        other.sees("n1")
        assert (await other.leases.voters())["voters"] == ["n1"]


async def test_one_that_was_not_reached_is_asked_again(tmp_path, monkeypatch):
    monkeypatch.setattr(shell, "RETRY_S", 0.1)
    async with network(tmp_path) as net:
        other = await net.add("n2")
        other.sees("n1")
        other.want()
        await other.leases._up.wait()
        await other.dials.wait()
        await net.add("n1", founder=True)
        await until(other, lambda: other.fencing.epoch.number)


async def test_a_person_changes_the_list_on_any_member(tmp_path):
    async with network(tmp_path) as net:
        for name in ("n1", "n2", "n3"):
            await net.add(name, founder=name == "n1")
        for name, node in net.nodes.items():
            node.sees(*(n for n in net.nodes if n != name))
        said = await net.nodes["n2"].leases.set_voters(["n3", "n2", "n1"], None)
        assert said["voters"] == ["n1", "n2", "n3"]
        assert not said["changing"]
        assert all(net.nodes["n2"].leases.is_voter(n) for n in net.nodes)
        assert not net.nodes["n2"].leases.is_voter("n4")


async def test_a_dead_only_voter_is_removed_and_another_takes_over(tmp_path, monkeypatch):
    monkeypatch.setattr(shell, "DIAL_S", 0.2)
    monkeypatch.setattr(shell, "needs_lease", lambda *_: True)
    async with network(tmp_path) as net:
        for name in ("n1", "n2", "n3"):
            await net.add(name, founder=name == "n1")
        for name, node in net.nodes.items():
            node.sees(*(n for n in net.nodes if n != name))
        second, third = net.nodes["n2"], net.nodes["n3"]
        for node in (second, third):
            assert (await node.leases.voters())["voters"] == ["n1"]
        assert second.leases.removal_hint("n1").endswith("edgek voters set n2 n3")
        assert second.leases.removal_hint("n3") == ""
        del net.nodes["n1"]
        second.misses("n1")
        second.sees("n3")
        assert second.leases.removal_hint("n1") == ""
        net.pods.append("a fenced pod")
        assert second.leases.removal_hint("n1").endswith("edgek node remove n1 --force")

        await second.leases.replace_removed_voters()
        assert second.leases.is_voter("n1"), "it is still a member"
        second.misses("n3")
        await second.leases.replace_removed_voters("n1")
        assert second.leases.is_voter("n1"), "one of two members is no majority"
        second.sees("n3")
        await second.leases.replace_removed_voters("n1")
        assert second.leases.voters_known() == ("n2",)
        assert second.fencing.status().silent_s > 1, "the dead voter's leases must expire first"
        await until(third, lambda: third.leases.voters_known() == ("n2",))


async def test_the_first_list_is_widened_and_a_persons_is_not(tmp_path):
    async with network(tmp_path) as net:
        for name in ("n1", "n2", "n3"):
            await net.add(name, founder=name == "n1")
        for name, node in net.nodes.items():
            node.sees(*(n for n in net.nodes if n != name))
        two = net.nodes["n2"]
        two.want()
        await until(two, lambda: two.fencing is not None and two.leases.is_first_list())
        two.leases.widen(["n1", "n2", "n3"])
        await until(two, lambda: two.leases.voters_known() == ("n1", "n2", "n3")
                    and not two.fencing.epoch.joint)  # fmt: skip
        await two.leases.set_voters(["n2"], None)
        number = two.fencing.epoch.number
        two.leases.widen(["n1", "n2", "n3"])
        await trio.testing.wait_all_tasks_blocked()
        assert (two.leases.voters_known(), two.fencing.epoch.number) == (("n2",), number)


async def test_when_an_old_lease_is_over_is_known_where_most_voters_are_reached(tmp_path):
    async with network(tmp_path) as net:
        for name in ("n1", "n2", "n3"):
            await net.add(name, founder=name == "n1")
        for name, node in net.nodes.items():
            node.sees(*(n for n in net.nodes if n != name))
        two = net.nodes["n2"]
        told: list[float | None] = []
        two.leases.listen(lambda: told.append(two.leases.outlook()))
        assert two.leases.outlook() is None, "no list is known yet: that was a reason to ask"
        await until(two, lambda: two.fencing is not None and two.fencing.epoch.number)
        assert two.leases.outlook() == pytest.approx(2.0 * 1.11), "n1 alone votes, and is there"
        await two.leases.set_voters(["n1", "n2", "n3"], None)
        two.misses("n1")
        assert told[-1] == pytest.approx(2.0 * 1.11), "two of three"
        two.misses("n3")
        assert told[-1] is None, "one of three; whoever waits for it was told"


async def test_lists_that_are_refused(tmp_path, monkeypatch):
    async with network(tmp_path) as net:
        founder, lost = await net.add("n1", founder=True), await net.add("n2")
        with pytest.raises(NotFound, match="no member n9"):
            await founder.leases.set_voters(["n1", "n9"], None)
        with pytest.raises(BadRequest, match="lease"):
            await founder.leases.set_voters(["n1"], 1000.0)
        monkeypatch.setattr(shell, "FOUNDED_S", 0.2)  # not before: the founder's disk may be slow
        with pytest.raises(Unavailable, match="this node has no voter list yet") as error:
            await lost.leases.set_voters(["n2"], None)
        assert "node n1" in (error.value.hint or "")


async def test_of_many_newly_alive_a_few_are_asked_the_founder_among_them(tmp_path):
    async with network(tmp_path) as net:
        spec = MemberSpec(node_id=IDS["n9"])
        net.members = [Member(metadata=ObjectMeta(name="n9"), spec=spec)]
        node = await net.add("n2")
        node.want()
        await node.leases._up.wait()
        node.sees("n1", *(f"n{i}" for i in range(3, 20)))
        await trio.testing.wait_all_tasks_blocked(0.05)
        assert len(set(node.dialled)) == len(node.dialled) == shell.MEET_MAX
        assert "n9" in node.dialled, "who has the first list"
        node.sees("n2")
        await trio.testing.wait_all_tasks_blocked(0.05)
        assert len(node.dialled) == shell.MEET_MAX, "who was there already is not asked again"


async def test_pods_are_passed_on_only_when_all_that_runs_is_known(tmp_path):
    async with network(tmp_path) as net:
        node = await net.add("n1", founder=True)
        node.want()
        await node.leases._up.wait()
        assert node.fencing.status().pods == ()
        node.leases.adopted()
        assert [p.uid for p in node.fencing.status().pods] == ["u1"]
        node.leases.drop("u1")
        assert node.fencing.status().pods == ()


async def test_a_second_pod_of_the_name_waits_for_the_first(tmp_path):
    async with network(tmp_path) as net:
        node = await net.add("n1", founder=True)
        node.want("u1", pids=(7,))
        node.want("u2")
        node.leases.adopted()
        await node.leases._up.wait()
        asked: list[str] = []
        lease = SimpleNamespace(token=5)
        node.fencing.may_start = lambda uid: asked.append(uid) or lease
        assert node.leases.token("u2") is None
        assert node.leases.explain("u2") == "an earlier pod of the same identity still runs here"
        assert node.leases.token("u1") == 5
        node.leases.drop("u1")
        assert node.leases.token("u2") == 5


async def test_a_record_that_cannot_be_read_costs_fencing_and_is_tried_again(tmp_path, monkeypatch):
    monkeypatch.setattr(shell, "RETRY_S", 0.05)
    async with network(tmp_path) as net:
        (tmp_path / "n1").mkdir()
        (tmp_path / "n1" / disk.NAME).write_bytes(b"garbage")
        node = await net.add("n1", founder=True)
        node.want()
        told = trio.Event()
        node.leases.listen(told.set)
        await told.wait()
        health = node.health.parts["fencing"]
        assert (health.ok, health.blocking) == (False, False)
        assert "fencing.record" in node.leases.explain("u1")
        assert node.leases.token("u1") is None
        node.record.unlink()
        while node.fencing is None:
            await node.leases._up.wait()
        assert node.health.parts["fencing"].ok


async def test_voters_that_are_adrift_are_not_among_those_who_could_grant(tmp_path):
    """They answer gossip alone: to move a pod then would end it where it runs, for nothing."""
    async with network(tmp_path) as net:
        for name in ("n1", "n2"):
            await net.add(name, founder=name == "n1")
        two = net.nodes["n2"]
        two.sees("n1")
        two.want()
        await until(two, lambda: two.leases.outlook() is not None)
        two.membership.show(Peer(name="n1", node_id=IDS["n1"], address="192.0.2.1", adrift=True))
        assert two.leases.outlook() is None


async def test_a_host_that_nobody_answers_may_grant_by_itself_if_it_alone_votes(tmp_path):
    """Of two hosts one is lost: the other is alone for good, and its pods must come back there."""
    async with network(tmp_path) as net:
        one, two = await net.add("n1", founder=True), await net.add("n2")
        for node, other in ((one, "n2"), (two, "n1")):
            node.sees(other)
            await until(node, lambda node=node: node.leases.outlook() is not None)
            node.membership.view = evolve(node.membership.view, alone=True)
        assert one.leases.outlook() is not None
        assert two.leases.outlook() is None


async def test_a_lease_is_seized_only_once_its_holder_has_lost_it(tmp_path):
    async with network(tmp_path) as net, AsyncExitStack() as stack:
        one, two = await net.add("n1", founder=True), await net.add("n2")
        for node in (one, two):
            directory = node.config.fencer_socket.parent
            directory.mkdir(parents=True)
            argv = [sys.executable, "-m", "edgek.fencer", "--dir", str(directory)]
            fencer = await trio.lowlevel.open_process(argv)
            stack.push_async_callback(fencer.wait)
            stack.callback(fencer.kill)
            node.leases.adopted()
        one.sees("n2"), two.sees("n1")
        one.want()
        await until(one, lambda: one.leases.token("u1"))
        two.leases.outlook()
        await until(two, lambda: two.fencing is not None and two.fencing.epoch.number)
        once = ["Pod/default/once"]
        two.leases.seize("replica", once)
        await until(two, lambda: "refused" in str(two.leases.statistics()["pods"]))
        assert two.leases.seize("replica", once) > 0
        one.leases.drop("u1")
        await until(two, lambda: two.leases.seize("replica", once) == 0)
        await until(two, lambda: two.fencing.status().pods[0].armed_until)
        two.want("u2")
        assert "earlier pod" in two.leases.explain("u2")
        two.leases.seize("replica", ())
        await until(two, lambda: two.leases.token("u2"))
