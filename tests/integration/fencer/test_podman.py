"""The fencer as the agent's user against a real rootless container, with no capability at all."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Iterator

import pytest

from tests.support.paths import ROOT
from tests.support.pods.podman_host import IMAGE, PodmanHost

pytestmark = pytest.mark.podman

WAIT_S = 30.0
# Arms what it reads (JSON lines of fields), answers each, and says what the fencer says.
AGENT = """
import json, socket, sys, time
from edgek.fencer import packets
s = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
while True:
    try: s.connect(sys.argv[1]); break
    except OSError: time.sleep(0.02)
for line in sys.stdin:
    uid, in_s, grace, *groups = json.loads(line)
    until = packets.format_seconds(time.clock_gettime(7) + in_s)
    s.send(packets.encode("arm", uid, until, packets.format_seconds(grace), *groups))
    print(packets.decode(s.recv(packets.PACKET_BYTES_MAX))[0], flush=True)
    while True:
        verb, fields = packets.decode(s.recv(packets.PACKET_BYTES_MAX))
        print(verb, flush=True)
        if verb == "killed": break
"""


@pytest.fixture(scope="module")
def host() -> Iterator[PodmanHost]:
    with PodmanHost("fencer") as made:
        yield made


@pytest.fixture
def arm(host: PodmanHost) -> Iterator:
    """Arm a pod in a fencer that runs as the agent's user; what was said until it was killed."""
    directory = host.state / "fencer"
    bare = [*host.prefix(net_admin=False), "env", f"PYTHONPATH={ROOT}", sys.executable]
    fencer = subprocess.Popen([*bare, "-m", "edgek.fencer", "--dir", str(directory)])
    agent = subprocess.Popen(
        [*bare, "-c", AGENT, str(directory / "fencer.sock")],
        stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True,
    )  # fmt: skip

    def say(*fields: object) -> list[str]:
        agent.stdin.write(json.dumps(fields) + "\n")
        agent.stdin.flush()
        said = []
        while (word := agent.stdout.readline().strip()) != "killed":
            assert word, "the agent died"
            said.append(word)
        return said

    yield say
    agent.stdin.close()
    agent.wait(WAIT_S)
    agent.stdout.close()
    fencer.terminate()
    fencer.wait(WAIT_S)


def state(host: PodmanHost, id: str) -> tuple[str, int]:
    (found,) = json.loads(host.podman("inspect", id))
    return found["State"]["Status"], found["State"]["ExitCode"]


def test_a_container_dies_at_its_deadline_and_its_exit_is_recorded(host: PodmanHost, arm):
    script = "sleep 1000 & trap '' TERM; while true; do sleep 1000; done"
    id = host.podman("run", "-d", "--network=none", IMAGE, "sh", "-c", script).strip()
    assert state(host, id)[0] == "running"
    assert arm("uid-1", 1.0, 0.5, f"libpod-{id}") == ["ok", "termed"]
    assert host.podman("wait", id).strip() == "137"  # conmon lived to tell
    status, code = state(host, id)
    assert code == 137
    assert status in ("stopped", "exited")  # "stopped" until Podman's own clean-up has run


def test_a_container_started_after_its_deadline_dies_too(host: PodmanHost, arm):
    """An agent that was stopped between its last look at the lease and the start."""
    id = host.podman("create", "--network=none", IMAGE, "sleep", "1000").strip()
    assert arm("uid-2", 0.0, 0.0, f"libpod-{id}") == ["ok"]
    if host.podman("start", id, check=False):  # else it died before it had become the program
        assert host.podman("wait", id).strip() == "137"


@pytest.mark.long
def test_another_container_is_left_alone(host: PodmanHost, arm):
    other = host.podman("run", "-d", "--network=none", IMAGE, "sleep", "1000").strip()
    id = host.podman("run", "-d", "--network=none", IMAGE, "sleep", "1000").strip()
    assert arm("uid-3", 0.5, 0.0, f"libpod-{id}") == ["ok"]
    assert host.podman("wait", id).strip() == "137"
    assert state(host, other)[0] == "running"
