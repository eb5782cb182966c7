"""A zygote that is not the agent's child: whoever listens at a socket starts one for each that
connects, as systemd does for edgek-exec.socket."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
from pathlib import Path

import pytest
import trio

from edgek.errors import Unavailable
from edgek.host.install.environment import _ZYGOTE
from edgek.host.runtime.exec.nsexec import open_zygote
from tests.support.paths import ROOT


class Manager:
    """The part of systemd that matters: Accept=yes, and the connection as an open descriptor."""

    def __init__(self, folder: Path) -> None:
        self.place = folder / "exec.sock"
        self.program = folder / "edgek-zygote"
        self.program.write_text(_ZYGOTE.format(venv=sys.prefix, site=ROOT))
        self.program.chmod(0o755)
        self.started: list[subprocess.Popen[bytes]] = []

    async def run(self, *, task_status: trio.TaskStatus[None]) -> None:
        with trio.socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as listener:
            await listener.bind(os.fspath(self.place))
            listener.listen()
            task_status.started()
            while True:
                connection, _ = await listener.accept()
                with connection:
                    self.start(connection.fileno())

    def start(self, fd: int) -> None:
        argv = [self.program, str(fd)]
        self.started.append(subprocess.Popen(argv, pass_fds=[fd], stdin=subprocess.DEVNULL))


async def said(zygote, *argv: str) -> bytes:
    return (await zygote.run_in_netns(os.getpid(), argv)).output


async def test_it_serves_is_followed_by_another_and_ends_with_us(tmp_path):
    manager = Manager(tmp_path)
    async with trio.open_nursery() as nursery:
        await nursery.start(manager.run)
        async with open_zygote(manager.place) as zygote:
            assert await said(zygote, "echo", "here") == b"here\n"
            (first,) = manager.started
            assert int(await said(zygote, "sh", "-c", "ps -o ppid= $PPID")) == first.pid
            first.kill()
            await trio.to_thread.run_sync(first.wait)
            assert await said(zygote, "echo", "again") == b"again\n"
        _, second = manager.started
        assert await trio.to_thread.run_sync(second.wait) == 0
        nursery.cancel_scope.cancel()


async def test_where_nobody_listens_that_is_said(tmp_path):
    async with open_zygote(tmp_path / "exec.sock") as zygote:
        with pytest.raises(Unavailable, match=r"exec\.sock: No such file"):
            await said(zygote, "true")
