"""The gossip shell on real loopback sockets: joining, dying, leaving, keys, bad input."""

from __future__ import annotations

import errno
import socket
from contextlib import asynccontextmanager
from random import Random

import pytest
import trio
from attrs import evolve

from edgek.cluster.gossip import task, transport
from edgek.cluster.gossip.messages import SEAL_BYTES
from edgek.cluster.gossip.outbox import EVERYBODY
from edgek.cluster.gossip.seal import KeyRing
from edgek.cluster.gossip.settings import LOCAL, PACKET_BYTES_MIN
from edgek.cluster.gossip.task import Gossip
from edgek.cluster.membership import Peer, State
from edgek.errors import Unavailable

RING = KeyRing(1, (b"k" * 32,))
PATIENT_S = 20.0  # a bound for a loaded machine; every wait below ends with its event
FAST = evolve(LOCAL, seed_interval_s=0.1, reconnect_interval_s=0.3)


class Node:
    def __init__(self, gossip: Gossip, scope: trio.CancelScope) -> None:
        self.gossip = gossip
        self._scope = scope
        self._changed = trio.Event()
        gossip.listen(self._note)

    @property
    def address(self) -> tuple[str, int]:
        return "127.0.0.1", self.gossip.statistics().port

    def _note(self, view: object) -> None:
        self._changed.set()

    def kill(self) -> None:
        self._scope.cancel()

    def state(self, name: str) -> State | None:
        peer = self.gossip.view.peers.get(name)
        return peer.state if peer else None

    async def sees(self, *names: str) -> None:
        """Until exactly these are live."""
        with trio.fail_after(PATIENT_S):
            while self.gossip.view.live != set(names):
                self._changed = trio.Event()
                await self._changed.wait()

    async def until(self, name: str, state: State) -> None:
        with trio.fail_after(PATIENT_S):
            while self.state(name) is not state:
                self._changed = trio.Event()
                await self._changed.wait()


def peer(number: int, **change: object) -> Peer:
    return evolve(
        Peer(name=f"n{number}", node_id=f"{number:016x}", address="127.0.0.1", peer_port=7373),
        **change,
    )


async def start(nursery: trio.Nursery, number: int, seeds=(), ring=RING, cluster="c", **options):
    me = options.pop("me", None) or peer(number)
    scope = trio.CancelScope()

    async def serve(task_status) -> None:
        with scope:
            await task.run(
                options.pop("settings", FAST),
                me,
                ring,
                cluster,
                seeds,
                rng=Random(number),
                task_status=task_status,
                **options,
            )

    return Node(await nursery.start(serve), scope)


async def closed(stream: trio.SocketStream) -> None:
    """The other side ends it, politely or not, and says nothing before."""
    with trio.fail_after(PATIENT_S):
        try:
            assert await stream.receive_some(1) == b""
        except trio.BrokenResourceError:
            return


@asynccontextmanager
async def nodes(count: int, **options):
    async with trio.open_nursery() as nursery:
        made = [await start(nursery, 1, **options)]
        for number in range(2, count + 1):
            made.append(await start(nursery, number, [made[0].address], **options))
        names = [f"n{number}" for number in range(1, count + 1)]
        for node in made:
            await node.sees(*names)
        yield made, nursery
        nursery.cancel_scope.cancel()


async def test_three_find_each_other_and_a_killed_one_is_dead():
    async with nodes(3) as ((a, b, c), _):
        found = a.gossip.view.peers["n2"]
        assert (found.address, found.gossip_port) == b.address
        assert (found.peer_port, found.state) == (7373, State.ALIVE)
        c.kill()
        await a.until("n3", State.DEAD)
        await b.until("n3", State.DEAD)
        assert a.gossip.view.live == {"n1", "n2"}


async def test_leaving_is_told_and_is_not_a_death():
    async with nodes(3) as ((a, b, c), _):
        await c.gossip.leave()
        c.kill()
        await a.until("n3", State.LEFT)
        await b.until("n3", State.LEFT)
        assert c.address not in a.gossip.known_addresses()


async def test_a_restarted_node_is_back_with_a_higher_incarnation():
    async with nodes(2) as ((a, b), nursery):
        before = a.gossip.view.peers["n2"].incarnation
        address = b.address
        b.kill()
        await a.until("n2", State.DEAD)
        again = await start(nursery, 2, me=peer(2, gossip_port=address[1]))
        await a.until("n2", State.ALIVE)  # a asks the dead; nobody gave the new one a seed
        await again.sees("n1", "n2")
        assert a.gossip.view.peers["n2"].incarnation > before


async def test_join_by_hand_and_what_it_says_when_nobody_answers():
    async with trio.open_nursery() as nursery:
        a = await start(nursery, 1)
        b = await start(nursery, 2)
        await b.gossip.join([("localhost", a.address[1])])
        await a.sees("n1", "n2")
        with socket.socket() as taken:  # bound, not listening: refuses
            taken.bind(("127.0.0.1", 0))
            dead = taken.getsockname()
            with pytest.raises(Unavailable, match=rf"{dead[1]}: .*refused.*in the same cluster"):
                await b.gossip.join([dead], timeout_s=2)
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize(("ring", "cluster"), [(KeyRing(1, (b"x" * 32,)), "c"), (RING, "d")])
async def test_another_key_or_cluster_never_meets(ring, cluster):
    async with trio.open_nursery() as nursery:
        a = await start(nursery, 1)
        stranger = await start(nursery, 2, ring=ring, cluster=cluster)
        with pytest.raises(Unavailable, match="closed the connection without an answer"):
            await stranger.gossip.join([a.address], timeout_s=2)
        assert set(a.gossip.view.peers) == {"n1"}
        assert a.gossip.statistics().counts["frames_refused"] >= 1
        nursery.cancel_scope.cancel()


async def test_keys_rotate_under_way():
    old, new = RING.keys[0], b"n" * 32
    async with nodes(2) as ((a, b), nursery):
        for version, keys in enumerate([(old, new), (new, old), (new,)], 2):
            for node in (a, b):
                node.gossip.replace_keyring(KeyRing(version, keys))
        late = await start(nursery, 3, [a.address], ring=KeyRing(4, (new,)))
        await late.sees("n1", "n2", "n3")
        await a.sees("n1", "n2", "n3")
        assert b.state("n1") is State.ALIVE


async def test_a_clock_that_jumped_starts_a_new_session_and_nobody_minds(monkeypatch):
    async with nodes(2) as ((a, b), _):
        real = transport.time.time
        monkeypatch.setattr(transport.time, "time", lambda: real() + 3600)
        await a.gossip.join([b.address])
        assert a.gossip.statistics().counts["sessions_renewed"] == 1
        assert b.state("n1") is State.ALIVE


async def test_own_words_change_everywhere():
    async with nodes(2) as ((a, b), _):
        b.gossip.set_me(peer(2, address="127.0.0.9", witness=True, version="2"))
        with trio.fail_after(PATIENT_S):
            while a.gossip.view.peers["n2"].address != "127.0.0.9":
                a._changed = trio.Event()
                await a._changed.wait()
        assert a.gossip.view.peers["n2"].witness
        assert a.gossip.view.peers["n2"].version == "2"


async def test_a_removed_node_is_not_spoken_to():
    # The others' hosts still accept its connections, so it first takes their agents for busy.
    async with nodes(3, settings=evolve(FAST, busy_s=2.0)) as ((a, b, c), _):
        for node in (a, b):
            node.gossip.refuse([peer(3).node_id])
        await a.sees("n1", "n2")
        assert "n3" not in a.gossip.view.peers
        await c.until("n1", State.DEAD)
        assert a.gossip.statistics().counts["refused"] >= 1


async def test_round_trips_are_measured(monkeypatch):
    async with nodes(2) as ((a, _), _):
        acks = trio.Event()
        hear = a.gossip._core._prober.hear_ack

        def heard(*args: object) -> None:
            hear(*args)
            acks.set()

        monkeypatch.setattr(a.gossip._core._prober, "hear_ack", heard)
        with trio.fail_after(PATIENT_S):
            await acks.wait()
        a.gossip._viewed_s = 0.0  # as if asked for the last time long ago
        rtt_s = a.gossip.view.peers["n2"].rtt_s
        assert rtt_s is not None
        assert 0 < rtt_s < 1


async def test_a_lone_node_is_silent_and_sets_no_timer():
    async with trio.open_nursery() as nursery:
        a = await start(nursery, 1)
        assert a.gossip._core.get_timer() is None
        assert a.gossip.statistics().counts.get("sent", 0) == 0
        nursery.cancel_scope.cancel()


# --- bad input -------------------------------------------------------------------------------


async def test_garbage_on_both_ports_changes_nothing():
    rng = Random(1)
    async with nodes(2) as ((a, b), _):
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
            for size in range(0, 1400, 7):
                sock.sendto(rng.randbytes(size), a.address)
        for junk in (b"\0\0\0\0", b"GET / HTTP/1.0\r\n\r\n", b"\0\0\0\x40" + rng.randbytes(64)):
            stream = await trio.open_tcp_stream(*a.address)
            async with stream:
                await stream.send_all(junk)
                await closed(stream)
        await b.gossip.join([a.address])
        assert a.gossip.view.live == {"n1", "n2"}
        assert a.gossip.statistics().counts["unopened"] >= 1


async def test_a_frame_longer_than_the_limit_is_cut_off_at_its_length():
    async with nodes(1) as ((a,), _):
        stream = await trio.open_tcp_stream(*a.address)
        async with stream:
            await stream.send_all((transport.FRAME_BYTES_MAX + 1).to_bytes(4, "big"))
            await closed(stream)


async def test_a_connection_that_says_nothing_is_ended_and_frees_its_place(monkeypatch):
    monkeypatch.setattr(transport, "CONNECTIONS_MAX", 2)
    short = evolve(FAST, stream_timeout_s=0.2)
    async with nodes(1, settings=short) as ((a,), nursery):
        silent = [await trio.open_tcp_stream(*a.address) for _ in range(4)]
        b = await start(nursery, 2)
        await b.gossip.join([a.address])  # had to wait for a place
        for stream in silent:
            await closed(stream)
            await stream.aclose()


async def test_calls_at_once_are_bounded(monkeypatch):
    monkeypatch.setattr(task, "CALLS_MAX", 0)
    async with trio.open_nursery() as nursery:
        a = await start(nursery, 1)
        with pytest.raises(Unavailable, match="too many exchanges"):
            await a.gossip.join([("127.0.0.1", 1)], timeout_s=0.2)
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("code", [errno.ENETUNREACH, errno.EPERM, errno.ENOBUFS, errno.EMSGSIZE])
async def test_a_refusing_kernel_loses_packets_and_nothing_else(code):
    class Refusing:
        def __init__(self, inner: socket.socket) -> None:
            self.inner, self.refused, self.enough = inner, 0, trio.Event()

        def sendto(self, data: bytes, to: object) -> int:
            self.refused += 1
            if self.refused == 10:
                self.enough.set()
            raise OSError(code, "refused")

        def __getattr__(self, name: str) -> object:
            return getattr(self.inner, name)

    async with nodes(2) as ((a, b), _):
        real = a.gossip._transport._udp
        broken = Refusing(real)
        a.gossip._transport._udp = broken
        with trio.fail_after(PATIENT_S):
            await broken.enough.wait()
        a.gossip._transport._udp = real
        await b.gossip.join([a.address])
        await a.sees("n1", "n2")
        await b.sees("n1", "n2")
        assert a.gossip.statistics().counts["unsent"] >= 10
        smaller = a.gossip._core._outbox._packet_bytes_max
        assert (smaller < FAST.packet_bytes_max - SEAL_BYTES) is (code == errno.EMSGSIZE)
        assert smaller >= PACKET_BYTES_MIN - SEAL_BYTES


async def test_a_call_to_everybody_that_the_kernel_refuses_is_lost_like_a_packet(monkeypatch):
    def refuse() -> tuple[str, ...]:
        raise OSError(errno.EMFILE, "too many open files")

    monkeypatch.setattr(transport, "networks", refuse)
    async with nodes(1) as ((a,), _):
        assert a.gossip._transport.send(b"", (EVERYBODY, 7946))
        assert a.gossip.statistics().counts["unsent"] == 1


def test_a_taken_port_is_named():
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as taken:
        taken.bind(("127.0.0.1", 0))
        port = taken.getsockname()[1]
        with pytest.raises(Unavailable, match=f"listen for gossip on 127.0.0.1:{port}"):
            transport.open_sockets("127.0.0.1", port)


async def test_ipv6_and_ipv4_meet():
    if transport._family("") != socket.AF_INET6:
        pytest.skip("this machine has no IPv6")
    async with trio.open_nursery() as nursery:
        a = await start(nursery, 1, bind="::1", me=peer(1, address="::1"))
        b = await start(nursery, 2, [("::1", a.address[1])], me=peer(2, address=""))
        await a.sees("n1", "n2")
        await b.sees("n1", "n2")
        assert a.gossip.view.peers["n2"].address == "::1"  # where it was heard
        nursery.cancel_scope.cancel()


async def test_a_clone_is_found_by_itself_and_by_others_and_one_falls_silent():
    async with nodes(2) as ((a, b), nursery):
        copy = await start(nursery, 9, [a.address], me=peer(2))
        found = trio.Event()
        for node in (b, copy):
            node.gossip.listen_notices(lambda notice: found.set())
        with trio.fail_after(PATIENT_S):
            await found.wait()
        notice = (b.gossip.notices + copy.gossip.notices)[0]
        assert notice.mine
        assert "runs twice" in str(notice)
        silent = [n for n in (b, copy) if n.gossip._core.roster.silent]
        assert len(silent) <= 1


async def test_one_that_restarts_in_good_order_is_waited_for():
    async with nodes(3) as (made, nursery):
        first, second, third = made
        await third.gossip.pause(60)
        third.kill()
        for node in (first, second):
            with trio.fail_after(PATIENT_S):
                while not node.gossip.view.peers["n3"].restarting:
                    node._changed = trio.Event()
                    await node._changed.wait()
        # long enough for both to have asked it in vain, had they asked
        await trio.sleep(2 * (FAST.probe_deadline_s + FAST.suspicion_s(3) * 4))
        assert first.gossip.view.live == {"n1", "n2", "n3"}
        await start(nursery, 3, [first.address, second.address])
        for node in (first, second):
            with trio.fail_after(PATIENT_S):
                while node.gossip.view.peers["n3"].restarting:
                    node._changed = trio.Event()
                    await node._changed.wait()
            assert node.state("n3") is State.ALIVE


async def test_who_asked_for_a_moment_only_is_missed_after_it():
    async with nodes(2) as ((first, second), _):
        await second.gossip.pause(1)
        second.kill()
        await first.until("n2", State.DEAD)
