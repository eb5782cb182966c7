"""The freezer, on real processes. A mount namespace of its own stands in for a container."""

import os
import signal
import subprocess
import sys
import uuid
from contextlib import suppress
from pathlib import Path

import pytest
import trio

from edgek.errors import Unavailable
from edgek.host.runtime.exec.nsexec import open_zygote
from edgek.storage.copies import freezer
from edgek.storage.copies.freeze import frozen
from edgek.util.gates import Gates
from tests.support import privileges

pytestmark = pytest.mark.skipif(bool(privileges.lacking()), reason=privileges.lacking())

# The first file is at most one line ahead of the second. `env` makes the shell fork.
WRITER = "while :; do echo >> $0.1; env true; echo >> $0.2; done"
AGENT = """
import os, sys, trio
from edgek.storage.copies.freeze import frozen
from edgek.host.runtime.exec.nsexec import open_zygote

async def main():
    async with open_zygote() as zygote:
        async with frozen(zygote, os.getpid(), {sys.argv[1]: int(sys.argv[2])}, 600, "freeze"):
            os.write(1, b"frozen")  # in one piece, whatever the buffering
            await trio.sleep_forever()

trio.run(main)
"""


async def until(condition):
    with trio.fail_after(60):
        while not condition():  # noqa: ASYNC110
            await trio.sleep(0.01)


class Container:
    def __init__(self, directory, group):
        self.id, self.directory, self.group, self.processes = uuid.uuid4().hex, directory, group, []

    async def write(self, name, *enter):
        join = f"echo $$ > {self.group}/cgroup.procs; " if self.group and name == "main" else ""
        argv = [*enter, "sh", "-c", join + WRITER, self.directory / name]
        self.processes.append(await trio.lowlevel.open_process(argv, start_new_session=True))
        await until(lambda: self.lines(name)[1])

    def lines(self, name):
        files = (self.directory / f"{name}.{n}" for n in (1, 2))
        return tuple(file.stat().st_size if file.exists() else 0 for file in files)

    def state(self):
        return self.lines("main"), self.lines("exec")

    async def advances(self, *names):
        for name in names or ("main", "exec"):
            before = self.lines(name)[1]
            await until(lambda name=name, before=before: self.lines(name)[1] > before + 2)

    def frozen(self, zygote, limit_s=60):
        return frozen(zygote, os.getpid(), {self.id: self.processes[0].pid}, limit_s, "freeze")


@pytest.fixture(params=["signals", "cgroup"])
async def container(request, tmp_path):
    made = Container(tmp_path, None)
    if request.param == "cgroup":
        roots = [
            root for root in freezer.CGROUP_ROOTS if os.access(f"{root}/cgroup.procs", os.W_OK)
        ]
        if not roots:
            pytest.skip("cgroup v2 is not writable")
        made.group = Path(roots[0] + freezer._group(os.getpid()), f"libpod-{made.id}.scope")
        made.group.mkdir()
    try:
        await made.write("main", "unshare", "--mount")
        await made.write("exec", "nsenter", "--mount", f"--target={made.processes[0].pid}")
        await made.write("other")
        yield made
    finally:
        with trio.CancelScope(shield=True):
            for process in made.processes:
                with suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)
                await process.wait()
            if made.group:
                await until(lambda: "populated 0" in (made.group / "cgroup.events").read_text())
                made.group.rmdir()


async def test_two_files_are_never_a_mixture_and_others_keep_running(container):
    async with open_zygote() as zygote:
        for _ in range(3):
            async with container.frozen(zygote):
                before = container.state()
                await container.advances("other")
                after = container.state()
                assert before == after
                assert all(a[0] - b[1] in (0, 1) for a, b in zip(before, after, strict=True))
                is_stopped = freezer._stat(f"/proc/{container.processes[0].pid}")[0] == "T"
                assert is_stopped == (container.group is None)
            await container.advances()


async def test_an_overrun_thaws_and_raises(container):
    async with open_zygote() as zygote:
        with pytest.raises(Unavailable, match="time"):
            async with container.frozen(zygote, limit_s=0.5):
                await container.advances()
    await container.advances()


async def test_a_process_that_something_else_resumed_raises(container):
    async with open_zygote() as zygote:
        with pytest.raises(Unavailable, match="resumed"):
            async with container.frozen(zygote):
                container.processes[1].send_signal(signal.SIGCONT)


async def test_a_killed_agent_thaws(container):
    argv = [sys.executable, "-c", AGENT, container.id, str(container.processes[0].pid)]
    agent = await trio.lowlevel.open_process(argv, stdout=subprocess.PIPE)
    try:
        async with agent.stdout:
            assert await agent.stdout.receive_some() == b"frozen"
    finally:
        agent.kill()
        await agent.wait()
    await container.advances()


async def test_a_gate_waits_for_those_passing_and_holds_back_others(autojump_clock):
    gates, log = Gates(), []

    async def enter(name, manager, after_s):
        await trio.sleep(after_s)
        async with manager:
            log.append((name, trio.current_time()))
            await trio.sleep(10)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(enter, "first", gates.passing("a"), 0)
        nursery.start_soon(enter, "freeze", gates.closed("ab"), 1)
        nursery.start_soon(enter, "unrelated", gates.passing("c"), 2)
        nursery.start_soon(enter, "second", gates.passing("b"), 3)
    assert log == [("first", 0), ("unrelated", 2), ("freeze", 10), ("second", 20)]
