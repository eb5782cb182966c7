"""The hosts of scripts/bench/transfer and scripts/bench/inputs, and what is measured on them."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from dataclasses import asdict, dataclass
from pathlib import Path

CLUSTER = Path(__file__).resolve().parents[1] / "cluster"
STATE = Path("/var/lib/edgek-clusters")


@dataclass
class Row:
    what: str  # with its unit
    ours: float
    peer: float | None
    goal: str


class Host:
    def __init__(self, fields: dict) -> None:
        self.name, self.address, self.netns = fields["name"], fields["address"], fields["netns"]
        self.socket, self.state_dir = Path(fields["socket"]), Path(fields["state_dir"])
        self.log, self.pid, self.prefix = Path(fields["log"]), fields["pid"], fields["exec"]
        self.inside = ["ip", "netns", "exec", self.netns]  # runs a program there as root

    def edgek(self, *argv: str, **more) -> str:
        return run(*self.prefix, "edgek", *argv, **more)

    def memory_bytes(self) -> int:
        """The agent's resident memory."""
        status = Path(f"/proc/{self.pid}/status").read_text()
        return int(re.search(r"VmRSS:\s*(\d+)", status)[1]) << 10

    def received_bytes(self) -> int:
        return int(run(*self.inside, "cat", "/sys/class/net/eth0/statistics/rx_bytes"))


class Bench:
    def __init__(self, first: Host, second: Host, rounds: int) -> None:
        self.first, self.second, self.rounds = first, second, rounds
        self._before: dict[Host, int] = {}
        self._extra_bytes = 0
        self._began = time.monotonic()

    @contextmanager
    def watching_agents(self) -> Iterator[None]:
        """Record how far either agent grows beyond its size before the first such block."""
        self._before = self._before or {h: h.memory_bytes() for h in (self.first, self.second)}
        done = threading.Event()

        def sample() -> None:
            while not done.wait(0.05):
                grown = (host.memory_bytes() - size for host, size in self._before.items())
                self._extra_bytes = max(self._extra_bytes, *grown)

        sampler = threading.Thread(target=sample)
        sampler.start()
        try:
            yield
        finally:
            done.set()
            sampler.join()

    def agent_rows(self, part: str) -> list[Row]:
        elapsed_s = time.monotonic() - self._began
        views = [json.loads(h.edgek("members", "-o", "json")) for h in (self.first, self.second)]
        members = [member for view in views for member in view["members"]]
        deaths = sum(m["state"] != "alive" or m["sinceSeconds"] < elapsed_s for m in members)
        return [
            Row(f"{part}: an agent's extra memory, MB", self._extra_bytes / 1e6, None, "<= 20"),
            Row(f"{part}: hosts suspected or taken for dead", deaths, None, "0"),
        ]


@contextmanager
def new_disk(place: Path, size: str) -> Iterator[None]:
    """Mount an empty ext4. Its image has no name, so it goes with the mount."""
    place.mkdir(parents=True, exist_ok=True)
    with tempfile.NamedTemporaryFile(dir="/var/tmp") as image:
        eager = "lazy_itable_init=0,lazy_journal_init=0"
        run("mkfs.ext4", "-q", "-E", eager, image.name, size)
        run("mount", "-o", "loop", image.name, place)
    try:
        device = run("findmnt", "-no", "SOURCE", place).split()[-1]
        subprocess.run(["losetup", "--direct-io=on", device])  # Without it, data is cached twice.
        yield
    finally:
        run("umount", "--lazy", place)
        place.rmdir()


@contextmanager
def hosts(name: str, mbit: int, rounds: int, disk_size: str = "") -> Iterator[Bench]:
    with cluster(name, 2, mbit, disk_size) as (first, second):
        yield Bench(first, second, rounds)


@contextmanager
def cluster(name: str, count: int, mbit: int, disk_size: str = "") -> Iterator[list[Host]]:
    """With `disk_size`, the hosts share a file system of their own."""
    run(CLUSTER, "down", "--name", name)
    with new_disk(STATE / name, disk_size) if disk_size else nullcontext():
        for number in range(1, count + 1):  # Otherwise each would get a loop device of its own.
            (STATE / name / f"node{number}").mkdir(parents=True)
        try:
            nodes = json.loads(run(CLUSTER, "up", "--nodes", count, "--name", name))["nodes"]
            for node in nodes:
                limit_link(node["netns"], mbit)
            yield list(map(Host, nodes))
        finally:
            run(CLUSTER, "down", "--name", name)


def limit_link(netns: str, mbit: int) -> None:
    """Limit what a network namespace sends, unless `mbit` is 0."""
    if mbit:
        shape = f"tc -n {netns} qdisc add dev eth0 root tbf rate {mbit}mbit burst 1mb latency 50ms"
        run(*shape.split())


def report(rows: list[Row], mbit: int, as_json: bool) -> None:
    load = os.getloadavg()[0]
    if as_json:
        print(json.dumps({"rows": list(map(asdict, rows)), "mbit": mbit, "load": load}))
        return
    print(f"{'':48}{'edgek':>10}{'peer':>10}{'ratio':>8}  goal")
    for row in rows:
        beside = f"{row.peer:10.2f}{row.ours / row.peer:8.2f}" if row.peer else ""
        print(f"{row.what:48}{row.ours:10.2f}{beside:18}  {row.goal}")
    print(f"link: {mbit or 'unlimited'} Mbit/s; load average: {load:.1f}")


def run(*argv: object, **more) -> str:
    words = list(map(str, argv))
    done = subprocess.run(words, capture_output=True, text=True, **more)
    if done.returncode:
        sys.exit(f"{' '.join(words)}: {done.stdout}{done.stderr}")
    return done.stdout


def until(what: str, condition: Callable[[], object], timeout_s: float = 600.0) -> None:
    deadline = time.monotonic() + timeout_s
    while not condition():
        if time.monotonic() > deadline:
            sys.exit(f"waited {timeout_s:g} s for {what}")
        time.sleep(0.05)
