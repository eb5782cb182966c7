"""The fencer as a real process with real children to kill, told over its real socket."""

import array
import contextlib
import os
import select
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from edgek import syscalls
from edgek.fencer import deadlines, killer, packets
from edgek.fencer.serve import CLIENTS_MAX, CLOCK_BOOTTIME, EXIT_TAKEN
from tests.support.paths import ROOT

DEADLINE_S = 20.0  # for the machine to be slow in; nothing here waits that long when it works
UID = "6f1d2c3b-0000-4000-8000-000000000001"
MEMORY_KB_MAX = 16 * 1024
# Prints a line once it is ready; says so when it is told to end, and does not.
STUBBORN = """
import signal, sys, time
signal.signal(signal.SIGTERM, lambda *_: print("termed", flush=True))
print("ready", flush=True)
while True: signal.pause()
"""


def now() -> float:
    return time.clock_gettime(CLOCK_BOOTTIME)


class Running:
    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.process = subprocess.Popen(
            [sys.executable, "-m", "edgek.fencer", "--dir", str(directory)],
            cwd=ROOT,
            stderr=subprocess.PIPE,
            text=True,
        )

    def connect(self) -> socket.socket:
        until = time.monotonic() + DEADLINE_S
        while True:
            client = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
            try:
                client.connect(str(self.directory / "fencer.sock"))
            except FileNotFoundError, ConnectionRefusedError:
                client.close()
                assert self.process.poll() is None, self.process.communicate()
                assert time.monotonic() < until
                time.sleep(0.01)  # there is no event for a socket that starts to listen
            else:
                client.settimeout(DEADLINE_S)
                return client

    def kill(self) -> None:
        self.process.kill()
        self.end()

    def end(self) -> str:
        self.process.terminate()
        _, words = self.process.communicate(timeout=DEADLINE_S)
        return words


@pytest.fixture
def fencer(tmp_path: Path) -> Iterator[Running]:
    running = Running(tmp_path / "fencer")
    yield running
    running.end()


@pytest.fixture
def child() -> Iterator:
    made = []

    def start(script: str = STUBBORN) -> subprocess.Popen:
        argv = [sys.executable, "-c", script]
        process = subprocess.Popen(argv, stdout=subprocess.PIPE, text=True)
        made.append(process)
        assert process.stdout.readline() == "ready\n"
        return process

    yield start
    for process in made:
        process.kill()
        process.wait()
        process.stdout.close()


def say(client: socket.socket, verb: str, *fields: str, pids: tuple[int, ...] = ()) -> str:
    """One request; its answer's verb, and its fields after a space."""
    fds = [syscalls.pidfd_open(pid) for pid in pids]
    try:
        extra = [(socket.SOL_SOCKET, socket.SCM_RIGHTS, array.array("i", fds))] if fds else []
        client.sendmsg([packets.encode(verb, *fields)], extra)
    finally:
        for fd in fds:
            os.close(fd)
    return hear(client)


def hear(client: socket.socket) -> str:
    verb, fields = packets.decode(client.recv(packets.PACKET_BYTES_MAX))
    return " ".join((verb, *fields))


def arm(client, process, in_s, grace_s=0.0, uid=UID) -> float:
    deadline = now() + in_s
    fields = (uid, packets.format_seconds(deadline), packets.format_seconds(grace_s))
    assert say(client, "arm", *fields, pids=(process.pid,)) == "ok"
    return deadline


def ends_by(process: subprocess.Popen, deadline: float) -> None:
    assert process.wait(DEADLINE_S) == -signal.SIGKILL
    # The kernel has until the deadline; this test's own wake-up may come later on a loaded machine.
    assert now() < deadline + 2.0


def test_it_terminates_at_grace_and_kills_by_the_deadline(fencer, child):
    with fencer.connect() as client:
        process = child()
        deadline = arm(client, process, 1.0, grace_s=0.8)
        assert process.stdout.readline() == "termed\n"
        assert hear(client) == f"termed {UID}"
        assert now() >= deadline - 0.8
        assert hear(client) == f"killed {UID}"
        assert now() >= deadline - deadlines.KILL_AHEAD_S
        ends_by(process, deadline)


def test_a_renewed_pod_lives_and_a_disarmed_one_is_forgotten(fencer, child):
    with fencer.connect() as client:
        process, other = child(), child()
        first = arm(client, process, 2.0)
        arm(client, other, 2.1, uid="other")
        assert say(client, "renew", UID, packets.format_seconds(first + 60)) == "ok"
        assert hear(client) == "killed other"
        assert other.wait(DEADLINE_S) == -signal.SIGKILL
        assert process.poll() is None
        listed = say(client, "list")
        assert listed.split() == [
            "pods", UID, packets.format_seconds(first + 60), "armed",
            "other", listed.split()[5], "killed",
        ]  # fmt: skip
        assert say(client, "disarm", UID) == say(client, "disarm", "other") == "ok"
        assert say(client, "list") == "pods"


def test_it_outlives_whoever_armed_it(fencer, child):
    process = child()
    with fencer.connect() as client:
        deadline = arm(client, process, 0.5)
    ends_by(process, deadline)


def test_a_hung_agent_is_no_reason_to_wait(fencer, child):
    """An agent that reads nothing keeps the fencer from nothing."""
    process = child()
    with fencer.connect() as client:
        deadline = arm(client, process, 0.5)
        for _ in range(10_000):  # far over what the socket holds; then it is closed
            try:
                client.send(packets.encode("list"))
            except ConnectionError:
                break
        ends_by(process, deadline)


def test_killed_and_started_again_it_goes_on(fencer, child):
    late, soon = child(), child()
    with fencer.connect() as client:
        arm(client, late, 60.0, uid="late")
        deadline = arm(client, soon, 0.4, uid="soon")
    fencer.kill()
    assert soon.poll() is None
    while now() < deadline:
        time.sleep(deadline - now())  # its lease passes while nobody is there
    again = Running(fencer.directory)
    try:
        ends_by(soon, now())
        with again.connect() as client:
            assert sorted(line.split()[0] for line in say(client, "list").split("\n")) == ["pods"]
            assert say(client, "renew", "late", packets.format_seconds(now() + 60)) == "ok"
        assert late.poll() is None
    finally:
        assert "restored the deadlines of 2 pods" in again.end()


def test_what_it_does_not_know_it_says(fencer, child):
    with fencer.connect() as client:
        soon = packets.format_seconds(now() + 5)
        assert say(client, "renew", UID, soon) == "no not armed"
        far = packets.format_seconds(now() + 10_000)
        assert say(client, "arm", UID, far, "0").startswith("no deadline")
        assert say(client, "disarm", UID) == "ok"
        with open(os.devnull) as file:
            client.sendmsg(
                [packets.encode("arm", UID, soon, "0")],
                [(socket.SOL_SOCKET, socket.SCM_RIGHTS, array.array("i", [file.fileno()]))],
            )
        assert hear(client) == "no a file descriptor is not a pidfd"
        own = Path(f"/proc/{fencer.process.pid}/cgroup").read_text().splitlines()[-1].split(":")[2]
        if own != "/":
            assert (
                say(client, "arm", UID, soon, "0", own)
                == "no the fencer itself runs in that cgroup"
            )


def test_it_arms_a_bounded_number(fencer):
    with fencer.connect() as client:
        deadline = packets.format_seconds(now() + 60)
        for number in range(deadlines.PODS_MAX):
            assert say(client, "arm", f"pod-{number}", deadline, "0") == "ok"
        assert say(client, "arm", "one-more", deadline, "0").startswith(
            "no the limit of 256 armed pods"
        )
        assert say(client, "arm", "pod-7", deadline, "0") == "ok"
        assert say(client, "list").count("armed") == deadlines.PODS_MAX


@pytest.mark.parametrize(
    "packet",
    [b"hello", b"2 list", b"1 dance", b"1 renew\nx", b"1 arm\n../x\n1\n1", b"1 renew\nx\nnan",
     b"\xff", b"1 list\n" + b"x" * packets.PACKET_BYTES_MAX],
)  # fmt: skip
def test_garbage_closes_the_connection_and_nothing_else(fencer, child, packet):
    process = child()
    with fencer.connect() as good, fencer.connect() as bad:
        arm(good, process, 60.0)
        bad.send(packet)
        assert bad.recv(100) == b""
        assert say(good, "list").endswith("armed")


def test_connections_are_bounded(fencer):
    with contextlib.ExitStack() as stack:
        for _ in range(CLIENTS_MAX):
            assert say(stack.enter_context(fencer.connect()), "list") == "pods"
        assert stack.enter_context(fencer.connect()).recv(100) == b""


def test_two_fencers_never_share_a_directory(fencer):
    fencer.connect().close()
    second = Running(fencer.directory)
    assert second.process.wait(DEADLINE_S) == EXIT_TAKEN
    assert "another fencer" in second.end()


def test_files_of_another_boot_or_of_nobody_are_removed(tmp_path):
    armed = tmp_path / "fencer" / "armed"
    armed.mkdir(parents=True)
    (armed / "old").write_text("1\nanother-boot\n1.0\n1.0\n\n")
    (armed / "torn").write_text("1")
    running = Running(tmp_path / "fencer")
    with running.connect() as client:
        assert say(client, "list") == "pods"
    assert list(armed.iterdir()) == []
    words = running.end()
    assert "armed/old" in words
    assert "armed/torn" in words


def test_it_is_small_and_imports_little(fencer):
    fencer.connect().close()
    status = Path(f"/proc/{fencer.process.pid}/status").read_text()
    assert int(status.split("VmRSS:")[1].split()[0]) < MEMORY_KB_MAX
    code = "import sys, edgek.fencer.serve; print(sorted(m for m in sys.modules if '.' not in m))"
    done = subprocess.run(
        [sys.executable, "-c", code], cwd=ROOT, capture_output=True, text=True, check=True
    )
    assert not {"trio", "attr", "attrs", "lmdb", "podman", "asyncio"} & set(eval(done.stdout))


def test_idle_it_sleeps(fencer, child):
    """Armed and renewed in time, it is not woken at all."""
    process = child()
    with fencer.connect() as client:
        arm(client, process, 60.0)
        stat = Path(f"/proc/{fencer.process.pid}/status")

        def switches() -> int:
            return int(stat.read_text().split("voluntary_ctxt_switches:")[1].split()[0])

        before = switches()
        assert not select.select([client], [], [], 1.0)[0]
        assert switches() - before <= 1


@pytest.fixture
def cgroup() -> Iterator[Path]:
    """A cgroup of version 2 that we may make and kill, on this machine's own mount."""
    for root in killer.CGROUP_ROOTS:
        path = Path(root) / f"edgek-test-{os.getpid()}"
        if (Path(root) / "cgroup.procs").exists():
            try:
                path.mkdir()
            except OSError:
                continue
            break
    else:
        pytest.skip("no writable cgroup of version 2 here")
    yield path
    until = time.monotonic() + DEADLINE_S
    while True:
        try:
            path.rmdir()
            return
        except OSError:
            assert time.monotonic() < until
            time.sleep(0.01)  # killed processes leave it a moment later


@pytest.mark.parametrize("form", ["path", "name"])
def test_a_cgroup_dies_whole(fencer, child, cgroup, form):
    """Also what the container has forked, and what appears only after the first kill."""
    script = "import os, signal; pid = os.fork(); print('ready', flush=True) if pid else None\n"
    process = child(script + "while True: signal.pause()")
    (cgroup / "cgroup.procs").write_text(str(process.pid))
    children = Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text().split()
    for pid in children:
        (cgroup / "cgroup.procs").write_text(pid)
    group = f"/{cgroup.name}" if form == "path" else cgroup.name
    assert len(killer.find((group,))) == 2
    with fencer.connect() as client:
        deadline = now() + 0.5
        assert say(client, "arm", UID, packets.format_seconds(deadline), "0", group) == "ok"
        ends_by(process, deadline)
        late = child()
        (cgroup / "cgroup.procs").write_text(str(late.pid))
        assert late.wait(DEADLINE_S) == -signal.SIGKILL
        assert killer.find((group,)) == {}
