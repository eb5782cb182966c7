"""Nodes of the fencing shell in one process: real fencers, real children, streams in memory.

Real clocks: a fencer is another process, and files are saved in threads. Leases are short.
"""

import signal
import socket
import subprocess
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from unittest import mock

import attrs
import pytest
import trio
import trio.testing

from edgek.agent.configload import load
from edgek.cluster.fencing import disk as disks
from edgek.cluster.fencing import lines, task, wire
from edgek.cluster.fencing import messages as m
from edgek.cluster.fencing import stream as streams
from edgek.cluster.fencing.coverage import Fenced
from edgek.cluster.fencing.epochs import first
from edgek.cluster.fencing.link import Link, boottime
from edgek.cluster.fencing.record import VoterRecord
from edgek.cluster.fencing.task import Fencing
from edgek.cluster.fencing.times import LEASE_S_MAX
from edgek.errors import BadRequest, Invalid, StoreUnavailable, Unavailable
from tests.support.paths import ROOT

CLUSTER = "00000000-0000-4000-8000-00000000fe2c"
LEASE_S = 3.0
# Where the pod must outlive something: a fencer that starts on a loaded machine takes seconds, and
# a pod is rightly ended when that is longer than what is left of its lease.
OUTLIVING_S = 40.0  # and nobody waits for its end
RESTARTING_S = 9.0  # somebody does
DEADLINE_S = 60.0  # for the machine to be slow in
NAMES = [f"{n:016x}" for n in (1, 2, 3)]
POD = "StatefulSet/default/db-0"


class Node:
    def __init__(self, net: Net, name: str, path: Path) -> None:
        self.net, self.name, self.path = net, name, path
        path.mkdir(exist_ok=True)
        self.fencer: subprocess.Popen | None = None
        self.scope: trio.CancelScope | None = None
        self.children: list[subprocess.Popen] = []

    def start_fencer(self) -> None:
        argv = [sys.executable, "-m", "edgek.fencer", "--dir", str(self.path / "fencer")]
        self.fencer = subprocess.Popen(argv, cwd=ROOT, stderr=subprocess.DEVNULL)

    def stop_fencer(self) -> None:
        if self.fencer is not None:
            self.fencer.kill()
            self.fencer.wait()
            self.fencer = None

    async def start(self) -> None:
        self.fencing = Fencing(
            self.name,
            CLUSTER,
            disks.Disk(self.path),
            lambda to: self.net.dial(self.name, to),
            self.path / "fencer" / "fencer.sock",
        )

        async def live(task_status=trio.TASK_STATUS_IGNORED) -> None:
            with trio.CancelScope() as self.scope:
                await self.fencing.run(task_status=task_status)

        await self.net.nursery.start(live)

    def stop(self) -> None:
        """The agent is gone; its fencer is not."""
        assert self.scope is not None
        self.scope.cancel()
        self.scope = None

    def pod(self) -> Fenced:
        """A pod whose one process runs already: what the agent would start under the lease."""
        child = subprocess.Popen([sys.executable, "-c", "import signal; signal.pause()"])
        self.children.append(child)
        return Fenced(f"uid-{child.pid}", POD, 0.5, (), (child.pid,))

    async def started(self) -> Fenced:
        """As the agent starts one: the lease, then the process, then the fencer is told of that.
        (What `pod` makes has ADOPT_S to get its lease, which is short on a loaded machine.)"""
        uid = f"uid-{len(self.children)}"
        self.fencing.set_pods([Fenced(uid, POD, 0.5, ("libpod-none",), ())])
        await self.until(lambda: self.fencing.may_start(uid))
        running = attrs.evolve(self.pod(), uid=uid)
        self.fencing.set_pods([running])
        await self.until(lambda: self.fencing.may_start(uid))
        return running

    async def until(self, true) -> None:
        while not true():
            await self.fencing.wait_changed()


class Net:
    """Streams between nodes; `cut` holds (from, to)."""

    def __init__(self, nursery: trio.Nursery, path: Path) -> None:
        self.nursery = nursery
        self.cut: set[tuple[str, str]] = set()
        self.nodes = {n: Node(self, n, path / n[-1]) for n in NAMES}
        self.streams: set[trio.abc.Stream] = set()

    @asynccontextmanager
    async def dial(self, source: str, to: str) -> AsyncIterator[trio.abc.Stream]:
        if (source, to) in self.cut or self.nodes[to].scope is None:
            raise Unavailable("no way")
        near, far = trio.testing.memory_stream_pair()
        self.nursery.start_soon(self.nodes[to].fencing.serve, far, source)
        self.streams.add(near)
        try:
            async with near:
                yield near
        finally:
            self.streams.discard(near)

    async def isolate(self, name: str) -> None:
        self.cut |= {(a, b) for a in NAMES for b in NAMES if (a == name) != (b == name)}
        for stream in list(self.streams):
            await stream.aclose()


@asynccontextmanager
async def net(path: Path, *, fencers: bool = True, lease_s: float = LEASE_S) -> AsyncIterator[Net]:
    with trio.fail_after(DEADLINE_S):
        async with trio.open_nursery() as nursery:
            made = Net(nursery, path)
            try:
                for node in made.nodes.values():
                    if fencers:
                        node.start_fencer()
                    await node.start()
                    await node.fencing.learn(first(NAMES, lease_s))
                yield made
            finally:
                nursery.cancel_scope.cancel()
                for node in made.nodes.values():
                    node.stop_fencer()
                    for child in node.children:
                        child.kill()
                        child.wait()


async def ended(child: subprocess.Popen) -> int:
    return await trio.to_thread.run_sync(child.wait, DEADLINE_S)


async def test_a_pod_gets_its_lease_and_moves_when_its_node_is_cut_off(tmp_path):
    async with net(tmp_path) as n:
        one, two, _ = n.nodes.values()
        pod = one.pod()
        one.fencing.set_pods([pod])
        await one.until(lambda: one.fencing.may_start(pod.uid))
        lease = one.fencing.may_start(pod.uid)
        assert boottime() < lease.stop_at < lease.deadline <= boottime() + LEASE_S
        assert "token" in one.fencing.explain(pod.uid)

        other = two.pod()
        two.fencing.set_pods([other])
        await two.until(lambda: "refused by" in two.fencing.explain(other.uid))
        assert two.fencing.may_start(other.uid) is None

        await n.isolate(one.name)
        await two.until(lambda: two.fencing.may_start(other.uid))
        # The first one's process is dead by then; its exit only has to be collected.
        assert await ended(one.children[0]) in (-signal.SIGKILL, -signal.SIGTERM)
        assert two.fencing.may_start(other.uid).token > lease.token
        assert one.fencing.may_start(pod.uid) is None


async def test_a_lease_that_is_given_back_is_free_at_once(tmp_path):
    async with net(tmp_path) as n:
        one, two, _ = n.nodes.values()
        pod = one.pod()
        one.fencing.set_pods([pod])
        await one.until(lambda: one.fencing.may_start(pod.uid))
        began = boottime()
        one.children[0].kill()
        await ended(one.children[0])
        one.fencing.set_pods([])
        other = two.pod()
        two.fencing.set_pods([other])
        await two.until(lambda: two.fencing.may_start(other.uid))
        assert boottime() - began < LEASE_S


async def test_a_pod_whose_identity_changes_lives_by_the_old_lease_until_it_has_the_new_one(
    tmp_path,
):
    """Else the old identity would run elsewhere beside it, for up to a lease."""
    async with net(tmp_path, lease_s=RESTARTING_S) as n:
        one, two, three = n.nodes.values()
        pod = await one.started()
        taken = attrs.evolve(two.pod(), identity=POD.replace("db-0", "db-1"))
        two.fencing.set_pods([taken])
        await two.until(lambda: two.fencing.may_start(taken.uid))

        moved = attrs.evolve(pod, identity=taken.identity)
        one.fencing.set_pods([moved])
        await one.until(lambda: "running under the lease of" in one.fencing.explain(pod.uid))
        heir = three.pod()
        three.fencing.set_pods([heir])
        await three.until(lambda: "refused by" in three.fencing.explain(heir.uid))
        assert three.fencing.may_start(heir.uid) is None
        assert one.fencing.may_start(pod.uid) is None

        two.fencing.set_pods([])
        await one.until(lambda: one.fencing.may_start(pod.uid))
        await three.until(lambda: three.fencing.may_start(heir.uid))
        assert one.children[0].poll() is None, "it ran all the time"


async def test_an_agent_that_dies_leaves_the_pod_to_the_fencer(tmp_path):
    async with net(tmp_path) as n:
        one = n.nodes[NAMES[0]]
        pod = one.pod()
        one.fencing.set_pods([pod])
        await one.until(lambda: one.fencing.may_start(pod.uid))
        one.stop()
        assert await ended(one.children[0]) in (-signal.SIGKILL, -signal.SIGTERM)


async def test_an_agent_that_restarts_in_time_keeps_the_pod(tmp_path):
    async with net(tmp_path, lease_s=RESTARTING_S) as n:
        one = n.nodes[NAMES[0]]
        pod = await one.started()
        first_life = one.fencing.may_start(pod.uid)
        one.stop()
        await one.start()
        one.fencing.set_pods([pod])
        await one.until(lambda: one.fencing.may_start(pod.uid))
        while boottime() < first_life.deadline + 0.5:
            await one.fencing.wait_changed()
        assert one.children[0].poll() is None
        assert one.fencing.may_start(pod.uid)


async def test_without_a_fencer_nothing_fenced_may_start(tmp_path):
    async with net(tmp_path, fencers=False) as n:
        one = n.nodes[NAMES[0]]
        pod = attrs.evolve(one.pod(), pids=(), groups=("libpod-none",))
        one.fencing.set_pods([pod])
        await one.until(lambda: "fencer does not answer" in one.fencing.explain(pod.uid))
        assert one.fencing.may_start(pod.uid) is None
        one.start_fencer()
        await one.until(lambda: one.fencing.may_start(pod.uid))


async def test_while_the_fencer_is_down_leases_end_and_the_agent_kills(tmp_path):
    async with net(tmp_path) as n:
        one, two, _ = n.nodes.values()
        pod = one.pod()
        one.fencing.set_pods([pod])
        await one.until(lambda: one.fencing.may_start(pod.uid))
        one.stop_fencer()
        await one.until(lambda: not one.fencing.status().fencer_up)
        assert one.fencing.may_start(pod.uid) is None
        other = two.pod()
        two.fencing.set_pods([other])
        await two.until(lambda: two.fencing.may_start(other.uid))
        assert await ended(one.children[0]) in (-signal.SIGKILL, -signal.SIGTERM)


async def test_a_fencer_that_comes_back_is_armed_again(tmp_path):
    async with net(tmp_path, lease_s=OUTLIVING_S) as n:
        one = n.nodes[NAMES[0]]
        pod = await one.started()
        one.stop_fencer()
        await one.until(lambda: not one.fencing.status().fencer_up)
        one.start_fencer()
        await one.until(lambda: one.fencing.may_start(pod.uid))
        assert one.children[0].poll() is None


async def test_what_runs_without_lease_and_without_fencer_entry_is_ended(tmp_path):
    """Agent and fencer were both away; nobody else would ever end it."""
    async with net(tmp_path) as n:
        one = n.nodes[NAMES[0]]
        await n.isolate(one.name)
        pod = one.pod()
        one.fencing.set_pods([pod])
        assert await ended(one.children[0]) in (-signal.SIGKILL, -signal.SIGTERM)


async def test_voters_change_and_a_non_voter_cannot_decide(tmp_path):
    async with net(tmp_path) as n:
        one, two, three = n.nodes.values()
        epoch = await one.fencing.change_voters(NAMES[:1])
        assert (epoch.number, epoch.voters) == (3, (one.name,))
        two.fencing.meet([one.name])
        await two.until(lambda: two.fencing.epoch == epoch)
        one.stop()
        with pytest.raises(Unavailable, match="no majority"), giving_up_after(1.0):
            await two.fencing.change_voters(NAMES[1:])
        assert three.fencing.epoch.voters == (one.name,)


def giving_up_after(seconds):
    return mock.patch.object(task, "CHANGE_S", seconds)


async def test_a_lone_node_writes_nothing(tmp_path):
    async with trio.open_nursery() as nursery:
        net_ = Net(nursery, tmp_path)
        node = net_.nodes[NAMES[0]]
        await node.start()
        assert list(node.path.iterdir()) == []
        await node.fencing.found([node.name], LEASE_S)
        assert [p.name for p in node.path.iterdir()] == [disks.NAME]
        nursery.cancel_scope.cancel()


async def test_a_voter_whose_disk_refuses_says_nothing(tmp_path, monkeypatch):
    async with net(tmp_path) as n:
        one = n.nodes[NAMES[0]]

        def refuse(record: VoterRecord) -> None:
            raise StoreUnavailable("write: full")

        monkeypatch.setattr(one.fencing._disk, "save", refuse)
        ballot = m.Ballot(9, NAMES[1], 1)
        with pytest.raises(StoreUnavailable):
            await one.fencing.answer(m.Prepare(1, ballot))
        with pytest.raises(StoreUnavailable):  # nor later, before it is durable
            await one.fencing.answer(m.EpochQuery())
        monkeypatch.undo()
        assert isinstance(await one.fencing.answer(m.EpochQuery()), m.Known)
        assert disks.Disk(one.path).load().choice.promised == ballot


def test_the_record_is_kept_and_garbage_is_refused(tmp_path):
    disk = disks.Disk(tmp_path)
    assert disk.load() is None
    record = VoterRecord(3, first(NAMES), ceiling=77)
    disk.save(record)
    assert disk.load() == record
    (tmp_path / disks.NAME).write_bytes(b"\x07nonsense")
    with pytest.raises(Invalid, match="only then delete the file"):
        disk.load()
    with pytest.raises(StoreUnavailable):
        disks.Disk(tmp_path / "none").save(record)


# --- streams ---------------------------------------------------------------------------------


async def answer_known(request: m.Request) -> m.Response:
    return m.Known(first(NAMES))


@asynccontextmanager
async def served(answer=answer_known) -> AsyncIterator[tuple[trio.abc.Stream, list]]:
    near, far = trio.testing.memory_stream_pair()
    errors: list = []

    async def serve() -> None:
        try:
            await streams.serve(far, CLUSTER, NAMES[0], answer)
        except (BadRequest, Unavailable) as error:
            errors.append(error)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(serve)
        yield near, errors
        await near.aclose()


async def test_questions_are_answered_in_order(autojump_clock):
    async with served() as (near, errors):
        client = streams.Client(near, CLUSTER)
        for _ in range(3):
            assert await client.ask(m.EpochQuery(), 1.0) == m.Known(first(NAMES))
    assert errors == []


@pytest.mark.parametrize(
    ("raw", "words"),
    [
        (b"\xff\xff\xff\xff", "bytes exceed"),
        (b"\0\0\0\x05hel", "is incomplete"),
        (b"\0\0", "is incomplete"),
        (b"\0\0\0\x02ab", "too short"),
        (wire.encode(CLUSTER, m.Known(first(NAMES))), "expected a request"),
        (wire.encode(CLUSTER, m.Ask(NAMES[1], 1, 1, 1, ())), "claims to be"),
        (wire.encode(CLUSTER, m.Prepare(1, m.Ballot(1, NAMES[1], 1))), "claims to be"),
        (wire.encode("1" * 32, m.EpochQuery()), "another cluster"),
    ],
)
async def test_a_peer_that_breaks_the_protocol_is_hung_up_on(autojump_clock, raw, words):
    async with served() as (near, errors):
        await near.send_all(raw)
        assert await near.receive_some(10) == b""
    assert words in str(errors[0])


async def test_a_silent_peer_is_closed_in_time(autojump_clock):
    async with served() as (near, errors):
        began = trio.current_time()
        assert await near.receive_some(10) == b""
        assert trio.current_time() - began == pytest.approx(streams.IDLE_S, abs=1)
    assert errors == []


async def test_a_voter_that_answers_late_or_never_is_given_up(autojump_clock):
    near, far = trio.testing.memory_stream_pair()
    with pytest.raises(Unavailable, match="no answer"):
        await streams.Client(near, CLUSTER).ask(m.EpochQuery(), 2.0)
    await far.aclose()
    with pytest.raises(Unavailable, match="closed the connection"):
        await streams.Client(near, CLUSTER).ask(m.EpochQuery(), 2.0)


# --- limits ------------------------------------------------------------------------------------


def test_questions_for_a_voter_are_bounded_and_the_newest_kept():
    line = lines.RequestQueue()
    for number in range(lines.OUT_MAX + 5):
        line.put(m.Release(NAMES[0], 1, number, (f"pod-{number}",)))
    assert line.take().round == 5
    line.clear()
    for round_ in range(3):  # an ask that was not sent yet is replaced by the next of the same
        line.put(m.Ask(NAMES[0], 1, round_, 1, (m.Item(POD),)))
    assert line.take().round == 2


@pytest.mark.parametrize("lease", ["1", "301", "2.00001", "nan"])
def test_a_lease_outside_its_limits_is_a_mistake_in_the_settings(lease):
    with pytest.raises(Invalid) as caught:
        load({"lease_s": lease}, {})
    # "nan" is refused while the flag is read, so the error names the flag.
    assert [e.path for e in caught.value.errors] == ["--lease-s" if lease == "nan" else "lease_s"]
    assert load({"lease_s": "2.5"}, {}).lease_s == 2.5


async def test_a_fencer_that_hangs_costs_its_link_and_not_the_agent(tmp_path, autojump_clock):
    path = tmp_path / "fencer.sock"
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as silent:
        silent.bind(str(path))
        silent.listen(5)
        link = Link(path, lambda: None)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(link.run)
            await link.tried.wait()
            await trio.sleep(30)
            assert not link.up
            nursery.cancel_scope.cancel()


async def test_an_agent_that_is_about_to_end_leaves_a_whole_lease_to_the_next(tmp_path):
    async with net(tmp_path, lease_s=LEASE_S_MAX) as made:  # no renewal is due within the test
        node = made.nodes[NAMES[0]]
        await node.started()
        asked = boottime()
        await node.fencing.renew()
        (pod,) = node.fencing.status().pods
        assert pod.armed_until >= asked + node.fencing.epoch.lengths.holds_s
