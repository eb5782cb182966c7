"""Every limit of the network's shells is reached once, and says so."""

from __future__ import annotations

import errno

import pytest
import trio

from edgek.api.meta import ObjectKey
from edgek.errors import EdgekError, NetworkUnavailable, NotFound
from edgek.host.runtime.exec.nsexec import Completed
from edgek.network.links import pods
from edgek.network.nftables import kernel, nfnl
from edgek.network.nftables.dataplane import RESYNCS_MAX, Dataplane
from edgek.network.nftables.expressions import TCP
from edgek.network.nftables.nfnl import Drifted, refused
from edgek.network.nftables.render import Port, packed, port_key, target
from edgek.network.nftables.rules import program
from tests.fakes.nftables import FakeTable

PROGRAM = program("10.42.0.0/16", "10.43.0.0/16")


def port(n: int) -> Port:
    return Port(port_key(packed("10.43.0.7"), TCP, n), target(packed("10.42.0.2"), 8080))


class Restless(FakeTable):
    """Somebody changes the table between our every look and touch."""

    restless = False

    def __init__(self) -> None:
        super().__init__()
        self.looks = 0

    def read(self):
        self.looks += 1
        return super().read()

    def change(self, program, wanted, new_counts):
        if self.restless:
            raise Drifted("add elements of services: EEXIST")
        super().change(program, wanted, new_counts)


def test_a_table_that_never_stands_still_is_given_up_for_now_and_kept_later():
    table = Restless()
    plane = Dataplane(table, PROGRAM, lambda: 0.0)
    plane.apply()
    table.restless, table.looks = True, 0
    plane.desired.put(ObjectKey("Service", "d", "s"), (port(80),))
    with pytest.raises(NetworkUnavailable, match="keep table edgek"):
        plane.apply()
    assert table.looks == RESYNCS_MAX
    assert "another program keeps changing it" in plane.health.error
    table.restless = False
    plane.apply()
    assert plane.health.error == ""
    assert table.read().elements == plane.desired.elements()


def test_doubt_that_comes_while_the_whole_is_compared_is_not_forgotten():
    class Doubtful(FakeTable):
        plane: Dataplane

        def read(self):
            found = super().read()
            self.plane.distrust()
            return found

    table = Doubtful()
    table.plane = Dataplane(table, PROGRAM, lambda: 0.0)
    table.plane.apply()
    assert not table.plane.known


def test_a_dump_that_is_always_interrupted_is_given_up(monkeypatch):
    tries: list[int] = []
    monkeypatch.setattr(nfnl.Netfilter, "_dump_once", lambda self, *a: tries.append(1))
    netfilter = nfnl.Netfilter.__new__(nfnl.Netfilter)
    with pytest.raises(Drifted, match="another program keeps changing nftables"):
        netfilter.dump(nfnl.NFT, nfnl.GETCHAIN, b"")
    assert len(tries) == nfnl.DUMP_RETRIES_MAX


def test_a_table_that_changes_under_every_reading_is_given_up(monkeypatch):
    generations = iter(range(1000))
    monkeypatch.setattr(kernel.KernelTable, "generation", lambda self: next(generations))
    monkeypatch.setattr(kernel.KernelTable, "_read", lambda self: None)
    table = kernel.KernelTable.__new__(kernel.KernelTable)
    with pytest.raises(NetworkUnavailable, match="another program keeps changing nftables"):
        table.read()
    assert next(generations) == 2 * kernel.READ_RETRIES_MAX


class Inside:
    """A helper in the pod's network that answers as it is told."""

    def __init__(self, done: Completed | EdgekError) -> None:
        self.done = done

    async def run_in_netns(self, pid, argv, *, stdin, timeout_s):
        await trio.lowlevel.checkpoint()
        if isinstance(self.done, EdgekError):
            raise self.done
        return self.done


@pytest.mark.parametrize(
    ("done", "words"),
    [
        (Completed(-9, b"", timed_out=True), r"enter pid 7: no answer in 10 s"),
        (Completed(1, b"Cannot find device\n"), r"network of pid 7: Cannot find device"),
        (Completed(2, b""), r"network of pid 7: exit code 2"),
        (NotFound("exec: the process is gone"), r"network of pid 7: exec: the process is gone"),
    ],
)
async def test_what_goes_wrong_in_the_pods_network_is_told_and_tried_again(done, words):
    network = pods.PodNetwork("", Inside(done))
    with pytest.raises(NetworkUnavailable, match=words) as caught:
        await network._inside(7, "link set lo up\n")
    assert caught.value.retryable


@pytest.mark.parametrize(
    ("code", "kind", "words"),
    [
        (errno.ENOENT, Drifted, "ENOENT"),
        (errno.EEXIST, Drifted, "EEXIST"),
        (errno.ENOBUFS, Drifted, "ENOBUFS"),
        (errno.ERESTART, Drifted, "ERESTART"),
        (errno.EPERM, NetworkUnavailable, "CAP_NET_ADMIN"),
        (errno.EOPNOTSUPP, NetworkUnavailable, "lacks part of nftables"),
        (4242, NetworkUnavailable, "4242"),
    ],
)
def test_each_refusal_of_the_kernel_has_its_words(code, kind, words):
    error = refused("create table", code)
    assert type(error) is kind
    assert words in str(error)
    assert str(error).startswith("create table: ")


def test_a_datagram_cut_off_is_drift():
    whole = nfnl._HEADER.pack(40, 2, 0, 1, 0)
    with pytest.raises(Drifted, match="cut off"):
        list(nfnl.messages(memoryview(whole)))
