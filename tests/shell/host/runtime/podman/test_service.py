"""The socket unit inside the agent, with a script in Podman's place."""

from __future__ import annotations

import os
import signal
import socket
import stat
from pathlib import Path

import attrs
import pytest
import trio
import trio.testing

from edgek.config import Config
from edgek.errors import RuntimeUnavailable
from edgek.host.runtime.podman import service as service_module
from edgek.host.runtime.podman.service import IDLE_EXIT_S, PodmanService, command

# Listens on what it was handed, answers each connection with its pid, ends when told.
SERVER = """#!/usr/bin/python3
import os, socket, sys
assert os.environ["LISTEN_PID"] == str(os.getpid()), os.environ["LISTEN_PID"]
assert os.environ["LISTEN_FDS"] == "1"
assert not os.path.exists(os.environ["DPKG_ADMINDIR"])
listener = socket.socket(fileno=3)
listener.setblocking(True)
while True:
    peer, _ = listener.accept()
    peer.sendall(f"{os.getpid()} {os.getpgid(0)} {sys.argv[1:]}".encode())
    words = peer.recv(100)
    peer.close()
    if words == b"exit":
        sys.exit(0)
    if words == b"fail":
        sys.exit("no storage today")
"""


@pytest.fixture
def config(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Config:
    programs = tmp_path / "bin"
    programs.mkdir()
    (programs / "podman").write_text(SERVER)
    (programs / "podman").chmod(0o755)
    monkeypatch.setenv("PATH", f"{programs}:{os.environ['PATH']}")
    return Config(node_name="n", podman_socket=tmp_path / "run" / "p.sock", podman_spawn=True)


async def ask(path: Path, words: bytes = b"") -> str:
    """What the service says first; then tell it `words`. "" when it hung up."""
    with trio.fail_after(20):
        async with await trio.open_unix_socket(path) as stream:
            try:
                said = bytes(await stream.receive_some())
                await stream.send_all(words or b"bye")
            except trio.BrokenResourceError:
                return ""
            return said.decode()


async def test_the_service_starts_when_somebody_calls(config, nursery):
    with PodmanService(config) as service:
        await nursery.start(service.run)
        await trio.testing.wait_all_tasks_blocked()
        assert service.starts == 0
        said = await ask(config.podman_socket)
        pid, group, *_ = said.split()
        assert int(group) == int(pid)
        assert int(group) != os.getpgid(0)  # a session of its own: it outlives the agent's group
        assert f"--time={IDLE_EXIT_S}" in said
        assert (await ask(config.podman_socket)).split()[0] == pid
        assert service.starts == 1
        nursery.cancel_scope.cancel()


async def test_it_ends_when_idle_and_starts_again(config, nursery):
    with PodmanService(config) as service:
        await nursery.start(service.run)
        first = (await ask(config.podman_socket, b"exit")).split()[0]
        second = (await ask(config.podman_socket)).split()[0]
        assert first != second
        assert service.starts == 2
        nursery.cancel_scope.cancel()


async def test_killed_it_comes_back(config, nursery, monkeypatch):
    monkeypatch.setattr(service_module, "RESTART_S_MIN", 0.01)
    with PodmanService(config) as service:
        await nursery.start(service.run)
        pid, *_ = (await ask(config.podman_socket)).split()
        os.kill(int(pid), signal.SIGKILL)
        with trio.fail_after(20):
            while not await ask(config.podman_socket):  # noqa: ASYNC110
                await trio.sleep(0.01)  # refused while the pause lasts
        assert service.starts == 2
        nursery.cancel_scope.cancel()


async def test_one_that_dies_at_once_is_not_started_in_a_circle(config, nursery, caplog):
    (config.podman_socket.parent.parent / "bin" / "podman").write_text(
        "#!/bin/sh\necho no storage today >&2\nexit 125\n"
    )
    with PodmanService(config) as service:
        await nursery.start(service.run)
        began = trio.current_time()
        with trio.fail_after(60):
            while service.starts < 4:
                assert await ask(config.podman_socket) == ""
                await trio.sleep(0.01)
        assert trio.current_time() - began >= 1.4  # the pauses of 0.2, 0.4 and 0.8 s
        assert "no storage today" in caplog.text
        nursery.cancel_scope.cancel()


async def test_missing_podman_refuses_callers(config, nursery, monkeypatch):
    monkeypatch.setattr(service_module, "_unprivileged", tuple)
    missing = attrs.evolve(config)
    monkeypatch.setattr(service_module, "command", lambda _: ["/nonexistent/podman"])
    with PodmanService(missing) as service:
        await nursery.start(service.run)
        assert await ask(missing.podman_socket) == ""
        nursery.cancel_scope.cancel()


async def test_cancelled_it_tells_the_service_to_end(config):
    with PodmanService(config) as service:
        async with trio.open_nursery() as inner:
            await inner.start(service.run)
            pid = int((await ask(config.podman_socket)).split()[0])
            inner.cancel_scope.cancel()
        with trio.fail_after(20):
            while Path(f"/proc/{pid}").exists():  # noqa: ASYNC110, ASYNC240
                await trio.sleep(0.01)


def test_the_socket_is_for_its_user_only_and_replaces_one_left_from_a_crash(config):
    config.podman_socket.parent.mkdir()
    left = socket.socket(socket.AF_UNIX)
    left.bind(str(config.podman_socket))
    left.close()
    with PodmanService(config):
        assert stat.S_IMODE(config.podman_socket.stat().st_mode) == 0o600


def test_a_socket_that_cannot_be_made_says_why(config):
    long = attrs.evolve(config, podman_socket=config.podman_socket.parent / ("x" * 120))
    with pytest.raises(RuntimeUnavailable, match="listen on"):
        PodmanService(long)


def test_command_carries_the_storage_flags(config):
    argv = command(attrs.evolve(config, podman_storage=("--root", "/x")))
    assert argv[argv.index("--root") + 1] == "/x"
    assert argv.index("--root") < argv.index("system")
    assert "--cgroup-manager=cgroupfs" in argv
