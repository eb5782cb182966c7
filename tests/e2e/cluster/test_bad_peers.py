"""What goes wrong between hosts: packets and streams of strangers, tokens that are none, names and
state directories used twice, a clock that is years ahead, a disk that is full. After each the same
three questions (`members_are_well`): is every member alive in every member's eyes, did the agents
live, and is what was acknowledged there?

Three hosts of their own; the third has a small disk that can be filled. Rude traffic comes from
the third host's network, too (`tests/support/cluster/badpeer`).
"""

from __future__ import annotations

import json
import os
import random
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.conftest import Node, cluster, missing
from tests.e2e.harness.three_hosts import Trio, config, data, everywhere, members
from tests.support.paths import ROOT
from tests.support.storage.disks import mount_disk

sys.path.insert(0, str(ROOT / "scripts" / "lib"))
import hostkit

from tests.support.polling import until

NAME = "peers"
HOME = Path("/var/lib/edgek-clusters") / NAME
RUN = Path("/run/edgek-clusters") / NAME
DISK = HOME.with_name(f"{NAME}.disk")
GOSSIP_PORT, PEER_PORT = 7946, 7373
PACKETS = 4000
CAUGHT = 12  # packets of real members, for replays: some seconds of an idle cluster's traffic
SILENT = 100  # streams that say nothing: more than either listener serves at once from strangers
TEN_YEARS_S = 315_360_000
APP = """\
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 3
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 0
      containers: [{name: web, image: "localhost/edgek-hello:1", imagePullPolicy: Never}]
"""

pytestmark = [pytest.mark.long, pytest.mark.timeout(180)]


@pytest.fixture(scope="module")
def three() -> Iterator[Trio]:
    why = missing()
    if why:
        pytest.skip(f"e2e: {why}")
    down()
    mount_disk(HOME / "node3", DISK)
    try:
        made = json.loads(cluster("up", "--nodes", "3", name=NAME))
        first, second, third = (Node(fields) for fields in made["nodes"])
        first.apply(config("kept", "safe"))
        yield first, second, third
    finally:
        down()


def down() -> None:
    hostkit.supervised.kill_host(guest("clone", "node2"))
    cluster("down", name=NAME)
    if (HOME / "node3").is_mount():
        subprocess.run(["umount", HOME / "node3"], check=True)
    shutil.rmtree(HOME, ignore_errors=True)
    DISK.unlink(missing_ok=True)


@pytest.fixture(autouse=True)
def members_are_well(three: Trio) -> Iterator[None]:
    first, second, _ = three
    before = first.agent_pid, second.agent_pid
    yield
    assert (first.agent_pid, second.agent_pid) == before, "an agent died of it"
    names = [n.name for n in three]
    everywhere(three, lambda n: members(n) == dict.fromkeys(names, "alive"))
    everywhere(three, lambda n: data(n, "kept") == "safe")
    second.apply(config("probe", str(random.random())))
    said = data(second, "probe")
    everywhere(three, lambda n: data(n, "probe") == said)


def rude(node: Node, verb: str, *argv: object, **kw) -> str:
    """badpeer in that host's network; what it printed."""
    done = subprocess.run(rude_argv(node, verb, *argv), cwd=ROOT, capture_output=True, text=True,
                          timeout=60, **kw)  # fmt: skip
    assert done.returncode == 0, done.stderr
    return done.stdout


def rude_argv(node: Node, verb: str, *argv: object) -> list[str]:
    inside = ["nsenter", f"--net=/run/netns/{node.netns}"]
    return [*inside, sys.executable, "-m", "tests.support.cluster.badpeer", verb, *map(str, argv)]


def gossip(node: Node) -> dict[str, int]:
    return json.loads(node.edgek("status", "-o", "json"))["cluster"]["gossip"]["counts"]


def unopened(node: Node) -> int:
    """Packets that no key of ours opens, or that came before."""
    return gossip(node).get("unopened", 0)


# --- packets and streams -------------------------------------------------------------------------


def noise() -> Iterator[bytes]:
    rng = random.Random(3)
    for _ in range(PACKETS):
        head = rng.choice((b"", b"\x01", b"\x02", b"\xff"))  # our format, the next one, nonsense
        yield head + rng.randbytes(rng.choice((0, 1, 20, 37, 38, 200, 1400)))


def send(sender: Node, target: Node, *packets: bytes) -> None:
    lines = "".join(p.hex() + "\n" for p in packets if p)
    rude(sender, "packets", target.address, GOSSIP_PORT, input=lines)


def test_packets_of_noise_are_turned_away(three: Trio) -> None:
    first, _, third = three
    before = unopened(first)
    send(third, first, *noise())
    until(lambda: unopened(first) > before + PACKETS // 2, "they are counted")


def test_packets_replayed_cut_short_and_of_a_retired_key(three: Trio) -> None:
    first, second, third = three
    caught = [bytes.fromhex(line) for line in rude(first, "catch", CAUGHT).split()]
    before = unopened(first)
    send(third, first, *caught * 20)
    send(third, first, *(p[: len(p) * part // 10] for p in caught for part in range(1, 10)))
    until(lambda: unopened(first) >= before + 20 * CAUGHT, "replays are counted")
    second.edgek("keys", "rotate")
    before = unopened(first)
    send(third, first, *caught * 20)
    until(lambda: unopened(first) >= before + 20 * CAUGHT, "what the old key sealed as well")


def test_packets_of_another_cluster(three: Trio) -> None:
    first, _, third = three
    sealed = bytes.fromhex((ROOT / "fixtures/gossip/sealed-v1.hex").read_text().split()[-1])
    before = unopened(first)
    send(third, first, *[sealed] * 50)
    until(lambda: unopened(first) >= before + 50, "nobody's key opens them")


@pytest.mark.parametrize("port", [GOSSIP_PORT, PEER_PORT])
@pytest.mark.parametrize("how", ["random", "half", "hello", "future", "endless"])
def test_a_rude_stream_is_ended(three: Trio, port: int, how: str) -> None:
    """Noise; a frame that is never whole; another protocol; a version to come; without end."""
    first, _, third = three
    said = rude(third, "stream", first.address, port, how)
    assert said.split() == ["24", "of", "24"]


@pytest.mark.parametrize("port", [GOSSIP_PORT, PEER_PORT])
def test_streams_that_say_nothing_keep_nobody_out(three: Trio, port: int) -> None:
    first, second, third = three
    argv = rude_argv(third, "silent", first.address, port, SILENT)
    with subprocess.Popen(argv, cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                          text=True) as held:  # fmt: skip
        assert held.stdout is not None
        assert int(held.stdout.readline()) > 0
        second.apply(config("meanwhile", str(port)))
        until(lambda: data(first, "meanwhile") == str(port), "replication goes on")
        assert set(members(second).values()) == {"alive"}
        held.communicate("")


# --- tokens, names, identities -------------------------------------------------------------------


def guest(folder: str, name: str) -> hostkit.Host:
    """One more host, at the third one's socket of the switch (which is away meanwhile)."""
    return hostkit.Host(
        name=name, state_dir=HOME / folder, run_dir=RUN / folder,
        manifests_dir=HOME / folder / "manifests", address="10.90.0.3",
        netns=f"ek-{NAME}-3", images=str(HOME.parent / "images"),
    )  # fmt: skip


def boot(host: hostkit.Host) -> str:
    """By a process of its own, which the host outlives. What it says when it does not come up."""
    code = f"from pathlib import PosixPath\nfrom hostkit import Host, launch\nlaunch({host!r})"
    environment = {**os.environ, "PYTHONPATH": str(ROOT / "scripts" / "lib")}
    done = subprocess.run([sys.executable, "-c", code], env=environment, capture_output=True,
                          text=True, timeout=90)  # fmt: skip
    return done.stderr


def test_a_copied_state_directory_ends_and_says_of_whom_it_is_the_copy(three: Trio) -> None:
    """As when a card was copied for a second host, and nobody joined that one."""
    first, second, third = three
    cluster("kill", third.name, name=NAME)
    copy = guest("clone", second.name)
    copy.state_dir.mkdir(parents=True, exist_ok=True)
    for part in ("identity.json", "node.key", "cluster", "store"):
        subprocess.run(["cp", "-a", second.state_dir / part, copy.state_dir], check=True)
    try:
        boot(copy)  # it may be ready before it is found out
        until((copy.state_dir / "RUNS-TWICE.txt").exists, "it is found out")
        until(lambda: hostkit.supervised.supervisor_pid(copy) is None, "and not started again")
        refusal = boot(copy)
        words = (copy.state_dir / "RUNS-TWICE.txt").read_text()
        assert second.address in words
        assert "edgek join" in words
        assert f"run node {second.name}" in refusal
        until(lambda: members(first)[second.name] == "alive", "the first one stays")
    finally:
        hostkit.supervised.kill_host(copy)
        cluster("restart", third.name, name=NAME)


SHUT = f"tcp dport {PEER_PORT} reject with tcp reset"
WALL = f"""\
table inet walled {{
    chain in {{ type filter hook input priority -200; {SHUT}; }}
    chain out {{ type filter hook output priority -200; {SHUT}; }}
}}
"""


def test_a_host_that_answers_probes_and_gets_no_objects(three: Trio) -> None:
    """Its firewall lets gossip through. The others do its share of the work, and it its own."""
    first, _, third = three
    third.take_away()
    third.run("nft", "-f", "-", input=WALL)
    try:
        until(lambda: members(first)[third.name] == "adrift", "it says so")
        assert "TCP port 7373" in third.edgek("status")
        names = [f"walled{n}" for n in range(4)]
        for name in names:
            first.apply(APP.replace("web}", f"{name}}}").replace("replicas: 3", "replicas: 1"))
        until(lambda: all(ready_replicas(first, n) == 1 for n in names), "all of it is done")
        assert data(third, "kept") == "safe"
    finally:
        third.run("nft", "delete", "table", "inet", "walled")
    first.edgek("delete", "deployment", *names)


def ready_replicas(node: Node, name: str) -> int:
    return node.json("get", "deployment", name)["status"].get("readyReplicas", 0)


# --- clocks and disks ----------------------------------------------------------------------------


def test_a_host_whose_clock_is_ten_years_ahead(
    three: Trio, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    first, second, third = three
    first.apply(config("clocks", "before"))
    everywhere(three, lambda n: data(n, "clocks") == "before")
    cluster("kill", third.name, name=NAME)
    (tmp_path / "shift").write_text(str(TEN_YEARS_S))
    for folder in (tmp_path, *tmp_path.parents[:2]):
        folder.chmod(0o755)
    with monkeypatch.context() as patch:
        patch.setenv("PYTHONPATH", str(ROOT / "tests/support/clock"))
        patch.setenv("TEST_CLOCK_FILE", str(tmp_path / "shift"))
        cluster("restart", third.name, name=NAME)
    everywhere(three, lambda n: set(members(n).values()) == {"alive"})
    third.apply(config("clocks", "ahead"))
    everywhere(three, lambda n: data(n, "clocks") == "ahead")
    first.apply(config("clocks", "after"))
    everywhere(three, lambda n: data(n, "clocks") == "after")
    second.edgek("delete", "configmap", "clocks")
    everywhere(three, lambda n: data(n, "clocks") is None)
    cluster("kill", third.name, name=NAME)
    cluster("restart", third.name, name=NAME)
    third.apply(config("clocks", "again"))
    everywhere(three, lambda n: data(n, "clocks") == "again")
