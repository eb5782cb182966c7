"""The supervisor as a real process with tiny children, seen through its files and signals."""

import contextlib
import os
import signal
import socket
import subprocess
import sys
import textwrap
from collections.abc import Iterator
from pathlib import Path

import pytest

from edgek import supervise
from tests.support.paths import ROOT

DEADLINE_S = 20.0  # for the machine to be slow in; nothing here waits that long when it works

# What every child's script starts with. It never calls signal.pause(), which misses a signal that
# comes just before it.
CHILD = """
import os, signal, socket, sys, time
sys.path.insert(0, {root!r})
from edgek.util.systemd import FdStore, Notifier, watchdog_interval_s
notifier = Notifier.from_environment(os.environ)
store = FdStore.from_environment(os.environ, notifier)
"""


class Supervised:
    def __init__(self, directory: Path, command: list[str], **environ: str) -> None:
        self.directory = directory
        self.process = subprocess.Popen(
            [sys.executable, "-m", "edgek.supervise", "--dir", str(directory), "--", *command],
            cwd=ROOT,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            env={**os.environ, **environ},
        )

    def status(self) -> dict[str, str]:
        text = (self.directory / "agent.status").read_text()
        return dict(line.split("=", 1) for line in text.splitlines())

    def line(self) -> str:
        """The next line the children print: how tests wait for them."""
        assert self.process.stdout is not None
        return self.process.stdout.readline().decode().strip()

    def stderr_line(self) -> str:
        assert self.process.stderr is not None
        return self.process.stderr.readline().decode().strip()

    def stop(self) -> int:
        self.process.send_signal(signal.SIGTERM)
        return self.process.wait(DEADLINE_S)


@pytest.fixture
def supervised(tmp_path: Path) -> Iterator:
    made: list[Supervised] = []

    def start(script: str, *argv: str, **environ: str) -> Supervised:
        root = str(ROOT)
        source = CHILD.format(root=root) + textwrap.dedent(script)
        one = Supervised(tmp_path, [sys.executable, "-c", source, *argv], **environ)
        made.append(one)
        return one

    yield start
    for one in made:
        with contextlib.suppress(ProcessLookupError):
            if one.process.poll() is None:
                one.process.kill()
        one.process.communicate(timeout=DEADLINE_S)


ECHO = """
sock = store.take("echo")
taken = sock is not None
if sock is None:
    sock = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    sock.bind(("127.0.0.1", 0))
    store.keep("echo", sock)
print("taken" if taken else "made", sock.getsockname()[1], flush=True)
notifier.ready("echoing")
while True:
    data, peer = sock.recvfrom(100)
    if data == b"die":
        os.kill(os.getpid(), signal.SIGKILL)
    sock.sendto(data, peer)
"""


def test_a_datagram_sent_while_no_child_runs_is_answered_by_the_next_one(supervised):
    run = supervised(ECHO)
    first, port = run.line().split()
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
        client.settimeout(DEADLINE_S)
        client.connect(("127.0.0.1", int(port)))
        client.send(b"die")
        client.send(b"hello")  # nobody is there to read this one
        assert client.recv(100) == b"hello"
    assert (first, run.line()) == ("made", f"taken {port}")
    assert run.status()["last_exit"] == "signal 9"
    assert run.status()["starts"] == "2"


def test_files_follow_the_child(supervised, tmp_path: Path):
    run = supervised(ECHO)
    _, port = run.line().split()
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
        client.settimeout(DEADLINE_S)
        client.sendto(b"x", ("127.0.0.1", int(port)))
        client.recv(10)  # READY was sent before this answer
    run.process.send_signal(signal.SIGHUP)  # SIGHUP kills this child: files are rewritten
    assert "ended: signal 1" in run.stderr_line()
    run.line()
    assert run.stop() == 128 + signal.SIGTERM
    assert not (tmp_path / "agent.pid").exists()
    assert not (tmp_path / "agent.ready").exists()
    assert run.status()["state"] == "stopped"


def test_ready_makes_the_ready_file_and_is_passed_on(supervised, tmp_path: Path):
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as above:
        above.bind(str(tmp_path / "n"))
        above.settimeout(DEADLINE_S)
        run = supervised(ECHO, NOTIFY_SOCKET=str(tmp_path / "n"))
        assert above.recv(1000) == b"READY=1\nSTATUS=echoing"
        pid = (tmp_path / "agent.pid").read_text()
        assert (tmp_path / "agent.ready").read_text() == pid
        status = run.status()
        assert (status["state"], status["status"], status["pid"]) == (
            "ready",
            "echoing",
            pid.strip(),
        )


def test_stop_lets_the_child_finish_and_returns_its_code(supervised):
    run = supervised(
        """
        signal.signal(signal.SIGTERM, lambda *_: (print("bye", flush=True), os._exit(7)))
        print("up", flush=True)
        while True:
            time.sleep(0.05)
        """
    )
    assert run.line() == "up"
    run.process.send_signal(signal.SIGTERM)
    assert run.line() == "bye"
    assert run.process.wait(DEADLINE_S) == 7


def test_sigusr1_restarts_at_once_and_keeps_sockets(supervised):
    run = supervised(ECHO)
    _, port = run.line().split()
    run.process.send_signal(signal.SIGUSR1)
    assert run.stderr_line().endswith("starts again in 0.0 s")
    assert run.line() == f"taken {port}"


def test_backoff_doubles_up_to_its_cap_without_waiting_for_it():
    one = object.__new__(supervise.Supervisor)
    one._stopping = one._restart_asked = False
    one._backoff_s = supervise.BACKOFF_FIRST_S
    one._directory = "/nonexistent"
    one._receive = one._remove = one._enter = lambda *_: None  # type: ignore[method-assign]
    delays = []
    for start in range(0, 2000, 100):
        one._pid, one._started_at = 1, float(start)
        assert one._on_exit(256, start + 1.0) is None
        delays.append(round(one._start_at - start - 1.0, 3))
    assert delays[:3] == [0.1, 0.2, 0.4]
    assert delays[-1] == supervise.BACKOFF_MAX_S == max(delays)
    one._pid, one._started_at = 1, 5000.0
    one._on_exit(256, 5000.0 + supervise.HEALTHY_S)
    assert one._start_at - 5000.0 - supervise.HEALTHY_S == pytest.approx(0.1)


@pytest.mark.parametrize("code", [supervise.EXIT_CONFIG, supervise.EXIT_CLONED])
def test_what_another_start_would_not_heal_is_not_retried(supervised, code):
    run = supervised(f"sys.exit({code})")
    assert run.process.wait(DEADLINE_S) == code


def test_a_command_that_does_not_exist_is_named_and_retried(tmp_path: Path):
    run = Supervised(tmp_path, ["/nonexistent/agent"])
    assert "/nonexistent/agent" in run.stderr_line()
    assert "code 127; starts again in 0.1 s" in run.stderr_line()
    assert run.stop() in (0, 127, 143)
    run.process.communicate()


def test_the_supervisors_death_stops_the_child(supervised):
    run = supervised(
        """
        signal.signal(signal.SIGTERM, lambda *_: (print("told", flush=True), os._exit(0)))
        print(os.getpid(), flush=True)
        while True:
            time.sleep(0.05)
        """
    )
    run.line()
    run.process.kill()
    assert run.line() == "told"


def test_sockets_kept_are_limited(supervised):
    run = supervised(
        """
        count = 0
        for index in range(70):
            with socket.socket() as sock:
                store.keep(f"s{index}", sock)
        notifier.ready()
        print(len(store.names), flush=True)
        while True:
            time.sleep(0.05)
        """
    )
    assert run.line() == "70"
    assert "s64 is not kept: 64 sockets are kept already" in run.stderr_line()


def test_strangers_are_not_heard(supervised, tmp_path: Path):
    run = supervised(
        """
        if os.fork() == 0:
            notifier.ready("I am not the main process")
            os._exit(0)
        os.wait()
        notifier.status("main")
        print("said", flush=True)
        while True:
            time.sleep(0.05)
        """
    )
    assert run.line() == "said"
    run.process.send_signal(signal.SIGUSR1)
    run.stderr_line()  # everything said before the exit has been read
    assert run.status()["status"] == "main"
    assert run.status()["state"] != "ready"


@pytest.mark.parametrize("before", ["getppid", "setpgid"])
def test_a_child_that_is_stopped_before_its_command_begins_ends(tmp_path: Path, before: str):
    script = f"""
        import os, signal, sys, time
        from edgek import supervise
        real, parent = os.{before}, os.getpid()
        os.{before} = lambda *args: (os.kill(parent, signal.SIGTERM), time.sleep(1), real(*args))[2]
        supervise.STOP_TIMEOUT_S = 10
        sys.exit(supervise.main(["--dir", sys.argv[1], "--", "sleep", "20"]))
    """
    command = [sys.executable, "-c", textwrap.dedent(script), tmp_path]
    done = subprocess.run(command, cwd=ROOT, check=False)
    assert done.returncode == 128 + signal.SIGTERM


def test_a_wrong_command_line_says_how():
    done = subprocess.run(
        [sys.executable, "-m", "edgek.supervise", "sleep", "1"],
        cwd=ROOT,
        capture_output=True,
        check=False,
    )
    assert done.returncode == 2
    assert b"usage:" in done.stderr


def test_it_stays_small(supervised):
    run = supervised(ECHO)
    run.line()
    rollup = Path(f"/proc/{run.process.pid}/smaps_rollup").read_text()
    pss_kb = next(int(line.split()[1]) for line in rollup.splitlines() if line.startswith("Pss:"))
    assert pss_kb < 10 << 10


PROVES = """
notifier.watchdog()
notifier.ready()
print(os.getpid(), flush=True)
while True:
    time.sleep(0.05)
    notifier.watchdog()
"""


@pytest.mark.parametrize("limit", ["WATCHDOG_S", "STOPPED_S"])
def test_a_stalled_child_is_replaced(tmp_path: Path, limit: str):
    """Stopped as by a debugger, or by a disk that does not answer: it cannot even hear SIGABRT."""
    root = str(ROOT)
    child = CHILD.format(root=root) + textwrap.dedent(PROVES)
    quick = "import sys; from edgek import supervise"
    quick += f"; supervise.WATCHDOG_S = supervise.STOPPED_S = 999; supervise.{limit} = 1.0"
    call = f"sys.exit(supervise.main(['--dir', {str(tmp_path)!r}, '--', *sys.argv[1:]]))"
    argv = [sys.executable, "-c", f"{quick}; {call}", sys.executable, "-c", child]
    with subprocess.Popen(argv, cwd=root, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as run:
        assert run.stdout is not None
        assert run.stderr is not None
        first = int(run.stdout.readline())
        os.kill(first, signal.SIGSTOP)
        assert int(run.stdout.readline()) != first
        assert b"did not respond in time: aborted" in run.stderr.readline()
        run.send_signal(signal.SIGTERM)
