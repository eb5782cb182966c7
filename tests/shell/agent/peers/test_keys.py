"""Gossip keys: rotated on all live members in three steps, and brought to those that were away."""

import pytest

from edgek.agent.peers import keys
from edgek.agent.peers.keys import initial_peers, retry_targets, unreachable_members
from edgek.cluster.membership import Peer, State, View
from edgek.cluster.security import keyring
from edgek.cluster.security.keyring import KeyRing
from edgek.errors import Conflict, PeerUnavailable
from tests.support.cluster.peerkit import line, make_host, running, until


async def trio_of(tmp_path):
    first = make_host(tmp_path / "1", "n1")
    lone = [make_host(tmp_path / n, n) for n in ("n2", "n3")]
    async with running(first):
        for host in lone:
            await host.cluster.join(line(first), "")
    hosts = [make_host(tmp_path / "1", "n1", disk=first.store.disk)]
    return hosts + [make_host(h.state_dir, h.who.node_name) for h in lone]


async def acquainted(hosts):
    for host in hosts:
        await host.knows(*(h for h in hosts if h is not host))


def rings(hosts):
    return [h.trust.ring for h in hosts]


async def test_a_rotation_replaces_the_key_everywhere_step_by_step(tmp_path):
    hosts = await trio_of(tmp_path)
    old = hosts[0].trust.ring
    seen = {h.who.node_name: [] for h in hosts}
    for host in hosts:
        host.trust.listen_ring(seen[host.who.node_name].append)
    async with running(*hosts):
        await acquainted(hosts)
        said = await hosts[1].cluster.rotate_keys()
        assert said == {"version": old.version + 3, "members": ["n1", "n3"], "late": {}}
    new = hosts[0].trust.ring
    assert rings(hosts) == [new] * 3
    assert len(new.keys) == 1
    assert new.keys != old.keys
    for steps in seen.values():
        assert [r.version for r in steps] == [2, 3, 4]
        assert [r.keys[0] for r in steps] == [*old.keys, *new.keys, *new.keys]
        assert set(steps[1].keys) == {*old.keys, *new.keys}
    assert [keyring.load(h.trust.folder) for h in hosts] == [new] * 3, "on every disk"


async def test_a_live_member_that_does_not_answer_stops_it_before_anybody_is_cut_off(tmp_path):
    hosts = await trio_of(tmp_path)
    old = hosts[0].trust.ring
    async with running(*hosts):
        await acquainted(hosts)
        hosts[0].members.show(hosts[2].peer(peer_port=1))
        with pytest.raises(PeerUnavailable, match="the new key did not reach n3"):
            await hosts[0].cluster.rotate_keys()
        assert all(old.keys[0] in h.trust.ring.keys for h in hosts)
        assert all(h.trust.ring.keys[0] == old.keys[0] for h in hosts), "the old one still seals"
        hosts[0].members.show(hosts[2].peer())
        await hosts[0].cluster.rotate_keys()
        assert len({h.trust.ring for h in hosts}) == 1
        assert len(hosts[0].trust.ring.keys) == 1


async def test_an_unreachable_member_gets_the_ring_when_it_is_back(tmp_path):
    hosts = await trio_of(tmp_path)
    first, second, third = hosts
    async with running(first, second):
        await acquainted([first, second])
        first.lost(third)
        said = await first.cluster.rotate_keys()
        assert said["members"] == ["n2"]
        assert third.trust.ring != first.trust.ring
        third.trust.save_seeds([first.peers.me()])
        await third.knows(first, second)
        third.lost(first)  # gossip cannot hear it: other keys
        third.lost(second)
        async with running(third):
            await until(lambda: third.trust.ring == first.trust.ring)


async def test_live_members_retry_unreachable_ones(tmp_path, monkeypatch):
    """The one that was cut off did not restart: only the others know that something changed."""
    monkeypatch.setattr(keys, "UNREACHABLE_RETRY_S", 0.05)
    hosts = await trio_of(tmp_path)
    first, _, third = hosts
    async with running(third):
        back = third.peer()
        async with running(first):
            await first.knows(third)
            first.trust.merge_ring(keyring.used(first.trust.ring, keyring.new_key()))
            first.members.show(Peer(**{**_fields(back), "state": State.DEAD}))
            await until(lambda: third.trust.ring == first.trust.ring)


def _fields(peer):
    return {
        "name": peer.name, "node_id": peer.node_id, "address": peer.address,
        "peer_port": peer.peer_port, "gossip_port": peer.gossip_port,
    }  # fmt: skip


async def test_a_member_that_missed_the_last_step_gets_it_later(tmp_path, monkeypatch):
    monkeypatch.setattr(keys, "UNREACHABLE_RETRY_S", 0.05)
    hosts = await trio_of(tmp_path)
    first, _, third = hosts
    exchange, failed = first.peers.keys.exchange, []

    async def flaky(peer):
        if peer.name == "n3" and first.trust.ring.version == 4 and len(failed) < 2:
            failed.append(peer)
            raise PeerUnavailable("talk to n3: the cable is out")
        return await exchange(peer)

    async with running(*hosts):
        await acquainted(hosts)
        first.peers.keys.exchange = flaky
        said = await first.cluster.rotate_keys()
        assert said["late"] == {"n3": "talk to n3: the cable is out"}
        await until(lambda: third.trust.ring == first.trust.ring)
        assert len(failed) == 2
        await until(lambda: not first.peers.keys._outdated)


async def test_two_rotations_at_once_leave_one_ring_that_opens_everything(tmp_path):
    hosts = await trio_of(tmp_path)
    async with running(*hosts):
        await acquainted(hosts)
        a = keyring.added(hosts[0].trust.ring, bytes([1]) * 32)
        b = keyring.added(hosts[1].trust.ring, bytes([2]) * 32)
        hosts[0].trust.merge_ring(a)
        hosts[1].trust.merge_ring(b)
        await hosts[0].peers.keys.exchange(hosts[1].peer())
        both = hosts[0].trust.ring
        assert both == hosts[1].trust.ring
        assert set(both.keys) == {*a.keys, *b.keys}
        hosts[2].trust.merge_ring(KeyRing(both.version + 5, both.keys))
        with pytest.raises(Conflict, match="rotated at the same time"):
            await hosts[0].cluster.rotate_keys()
        await hosts[1].peers.keys.exchange(hosts[2].peer())
        await hosts[1].cluster.rotate_keys()
        assert len(set(rings(hosts))) == 1


async def test_only_one_rotation_at_a_time_here(tmp_path):
    host = make_host(tmp_path / "1", "n1")
    await host.peers.keys._rotating.acquire()
    with pytest.raises(Conflict, match="already running"):
        await host.cluster.rotate_keys()


async def test_a_lone_node_rotates_too_and_reveals_no_key(tmp_path):
    host = make_host(tmp_path / "1", "n1")
    async with running(host):
        before = host.cluster.list_keys()
        assert (await host.cluster.rotate_keys())["members"] == []
        after = host.cluster.list_keys()
        assert before["keys"][0]["id"] != after["keys"][0]["id"]
        assert host.trust.ring.keys[0].hex() not in str(after)


async def test_a_ring_that_is_none_costs_the_connection(tmp_path):
    hosts = await trio_of(tmp_path)
    from edgek.agent.peers import frames

    async with running(*hosts):
        await acquainted(hosts)
        for wrong in ({}, {"version": 5, "keys": []}, {"version": 2**60, "keys": ["AA=="]}):
            stream, _ = await hosts[1].peers.dialer.dial(hosts[0].peer(), keys.ALPN)
            await frames.send(stream, wrong)
            with pytest.raises(PeerUnavailable):
                await frames.receive(stream, 100)
            await stream.aclose()
    assert hosts[0].trust.ring.version == 1


class Everybody:
    def pin(self, name):
        return None if name == "removed" else name

    def is_deleted(self, name):
        return name == "removed"


def peer(name, **fields):
    return Peer(name=name, node_id=name * 4, address="10.0.0.1", peer_port=1, **fields)


def view_of(*peers):
    return View(me="me", peers={p.name: p for p in (peer("me"), *peers)})


def test_after_a_start_a_few_are_met_and_not_the_same_ones_by_all():
    view = view_of(*(peer(f"n{n}") for n in range(20)))
    first = initial_peers(view, [])
    assert len(first) == keys.INITIAL_PEERS_MAX
    assert initial_peers(view, [first[0].node_id]) == first[1:]
    assert initial_peers(view, [p.node_id for p in first]) == []
    other = View(me="n3", peers=view.peers)
    assert initial_peers(other, []) != first
    assert initial_peers(view_of(), []) == []


def test_outdated_members_come_first_and_unreachable_ones_are_tried_in_turn():
    dead = [peer(n, state=State.DEAD) for n in ("d1", "d2", "removed")]
    view = view_of(peer("a"), peer("b"), *dead)
    away = unreachable_members(view, [peer("old")], Everybody())
    assert [p.name for p in away] == ["d1", "d2", "old"]
    turns = [retry_targets(view, away, [], turn) for turn in range(3)]
    assert [[p.name for p in turn] for turn in turns] == [["d1"], ["d2"], ["old"]]
    owed = [p.node_id for p in (peer("b"), peer("d2"))]
    assert [p.name for p in retry_targets(view, away, owed, 0)] == ["b", "d2"]
    many = [peer(f"x{n}", state=State.DEAD) for n in range(9)]
    crowd = view_of(*many)
    everyone = [p.node_id for p in many]
    told = [p for t in range(3) for p in retry_targets(crowd, many, everyone, t)]
    assert len(told) == 3 * keys.OUTDATED_PER_ROUND_MAX
    assert set(told) == set(many), "in turn, all of them"
    assert retry_targets(view_of(peer("a")), [], [], 5) == []
