"""Real gossip processes on a real switch: links that fail, addresses that change, small MTUs."""

from __future__ import annotations

import contextlib
import queue
import subprocess
import sys
import threading
import time
from collections.abc import Iterator

import pytest

from tests.support.network import netns
from tests.support.paths import ROOT

pytestmark = pytest.mark.netns

MEMBER = ROOT / "scripts" / "lib" / "gossip_member.py"
PORT = 7946
PATIENT_S = 40.0  # a bound for a loaded machine; every wait ends with its event


class Member:
    """One process; what it says of the others."""

    def __init__(self, host: netns.Namespace, number: int, address: str, seed: str = "") -> None:
        self._process = subprocess.Popen(
            ["nsenter", f"--net={host.path}", sys.executable, "-u", str(MEMBER),
             str(number), address, str(PORT), *([seed] if seed else [])],
            stdout=subprocess.PIPE,
            text=True,
        )  # fmt: skip
        self._said: queue.Queue[tuple[str, str]] = queue.Queue()
        self.last: dict[str, str] = {}  # each member's latest state
        self._places: dict[str, str] = {}  # and its latest "at ADDRESS", which is not a state
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def _read(self) -> None:
        assert self._process.stdout is not None
        for line in self._process.stdout:
            word, _, name = line.strip().rpartition(" ")
            self._said.put((word, name))

    def until(self, name: str, word: str) -> None:
        end = time.monotonic() + PATIENT_S
        while word not in (self.last.get(name), self._places.get(name)):
            said, of = self._said.get(timeout=max(0.0, end - time.monotonic()))
            (self._places if said.startswith("at ") else self.last)[of] = said

    def close(self) -> None:
        self._process.kill()
        self._process.wait()
        self._reader.join()
        assert self._process.stdout is not None
        self._process.stdout.close()


@contextlib.contextmanager
def cluster(size: int) -> Iterator[tuple[list[netns.Namespace], list[Member]]]:
    """m0, m1 ... at 192.0.2.1, .2 ... on one switch, each knowing all."""
    netns.skip_unless_possible()
    with contextlib.ExitStack() as stack:
        switch = stack.enter_context(netns.Namespace("switch"))
        switch.sh("ip link add br0 type bridge")
        switch.sh("ip link set br0 up")
        hosts, members = [], []
        for n in range(size):
            host = stack.enter_context(netns.Namespace(f"m{n}"))
            host.sh(f"ip link add eth0 type veth peer name p{n} netns {switch.name}")
            host.sh(f"ip addr add 192.0.2.{n + 1}/24 dev eth0")
            host.sh("ip link set eth0 up")
            switch.sh(f"ip link set p{n} master br0")
            switch.sh(f"ip link set p{n} up")
            hosts.append(host)
        for n, host in enumerate(hosts):
            members.append(Member(host, n, f"192.0.2.{n + 1}", "192.0.2.1" if n else ""))
            stack.callback(members[n].close)
        for member in members:
            for n in range(size):
                member.until(f"m{n}", "alive")
        yield hosts, members


def test_an_interface_that_goes_and_comes():
    with cluster(3) as (hosts, (a, b, c)):
        hosts[2].sh("ip link set eth0 down")
        a.until("m2", "failed")
        b.until("m2", "failed")
        c.until("m0", "failed")
        hosts[2].sh("ip link set eth0 up")
        for one in (a, b):
            one.until("m2", "alive")
        c.until("m0", "alive")
        c.until("m1", "alive")


def test_a_host_whose_address_changes_under_it_stays_a_member():
    with cluster(3) as (hosts, (a, b, c)):
        hosts[2].sh("ip addr del 192.0.2.3/24 dev eth0")
        hosts[2].sh("ip addr add 192.0.2.33/24 dev eth0")
        a.until("m2", "at 192.0.2.33")  # followed, though it has not noticed itself
        b.until("m2", "at 192.0.2.33")
        assert (c.last["m0"], c.last["m1"]) == ("alive", "alive")


@pytest.mark.long
def test_hosts_that_all_get_other_addresses_find_each_other():
    """As after a new router: no host is at the address that the others know."""
    with cluster(3) as (hosts, members):
        for host in hosts:
            host.sh("ip addr flush dev eth0")
        for n, member in enumerate(members):
            for other in {0, 1, 2} - {n}:
                member.until(f"m{other}", "failed")
        for n, host in enumerate(hosts):
            host.sh(f"ip addr add 198.51.100.{n + 7}/24 dev eth0")
        for n, member in enumerate(members):
            for other in {0, 1, 2} - {n}:
                member.until(f"m{other}", "alive")


def test_a_small_mtu_on_the_way_loses_nothing():
    with cluster(4) as (hosts, members):
        for host in hosts:
            host.sh("ip link set eth0 mtu 600")
        members[3].close()
        for member in members[:3]:
            member.until("m3", "failed")
        late = Member(hosts[3], 3, "192.0.2.4", "192.0.2.1")
        try:
            for n in range(4):
                late.until(f"m{n}", "alive")
            for member in members[:3]:
                member.until("m3", "alive")
        finally:
            late.close()
