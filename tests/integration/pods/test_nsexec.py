"""The exec helper with programs of the host, in namespaces that `unshare` makes.

Commands in real containers are tested in `test_podio_real.py`.
"""

import os
import shutil
import signal
import subprocess
import sys
from contextlib import asynccontextmanager, contextmanager, suppress
from pathlib import Path

import pytest
import trio

from edgek import syscalls
from edgek.errors import NotFound, Unavailable
from edgek.host.runtime.exec import nsexec
from edgek.host.runtime.exec.nsexec import open_zygote
from tests.support.paths import ROOT


def cannot_unshare():
    if shutil.which("unshare") is None:
        return "needs unshare (util-linux)"
    tried = subprocess.run(["unshare", "-Urmpnui", "--fork", "true"], capture_output=True)
    return tried.stderr.decode().strip() if tried.returncode else ""


REASON = cannot_unshare()
pytestmark = pytest.mark.skipif(bool(REASON), reason=f"cannot make namespaces: {REASON}")


@contextmanager
def container(script="", *, prefix=(), env=None):
    """A process in namespaces of its own that ran `script` and then waits; yields its pid."""
    process = subprocess.Popen(
        [
            *("unshare", "-Urmpnui", "--fork", "--mount-proc", *prefix),
            *("sh", "-c", f"{script}\necho ready; exec sleep 1000"),
        ],
        stdout=subprocess.PIPE,
        env=env,
    )
    try:
        assert process.stdout is not None
        assert process.stdout.readline() == b"ready\n"
        children = Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text().split()
        yield int(children[0])
    finally:
        for pid in Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text().split():
            os.kill(int(pid), signal.SIGKILL)
        process.kill()
        process.stdout.close()
        process.wait()


@asynccontextmanager
async def inside(script="", **options):
    """(zygote, pid of a fresh container)."""
    with container(script, **options) as pid:
        async with open_zygote() as z:
            yield z, pid


async def sh(z, pid, script, **options):
    done = await z.run_in_mntns(pid, ["sh", "-c", script], **options)
    return done.exit_code, done.output.decode()


async def exited(pidfd):
    await trio.lowlevel.wait_readable(pidfd)
    os.close(pidfd)


async def test_only_three_descriptors_and_no_blocked_signal_reach_the_program():
    async with inside() as (z, pid):
        done = await z.run_in_userns(pid, ["ls", "/proc/self/fd"])
        assert done.output.split() == [b"0", b"1", b"2", b"3"]  # ls opened 3 itself
        assert await sh(z, pid, "kill -15 $$") == (-15, "")


async def test_many_at_once():
    async with inside() as (z, pid):
        codes = []

        async def one(n):
            codes.append((await sh(z, pid, f"exit {n}"))[0])

        async with trio.open_nursery() as nursery:
            for n in range(30):
                nursery.start_soon(one, n)
        assert sorted(codes) == list(range(30))


async def test_runs_beyond_the_limit_wait(monkeypatch, tmp_path):
    monkeypatch.setattr(nsexec, "HOST_RUNS_MAX", 1)
    script = f"mkdir {tmp_path}/lock && sleep 0.05 && rmdir {tmp_path}/lock"

    async def one():
        assert await sh(z, pid, script) == (0, "")

    async with inside() as (z, pid), trio.open_nursery() as nursery:
        for _ in range(4):
            nursery.start_soon(one)


# --- beside the container ------------------------------------------------------------------


async def test_a_host_program_in_the_targets_network():
    async with inside("mount -t tmpfs none /usr/share") as (z, pid):
        script = b"link set lo up\naddr add 10.9.9.9/32 dev lo\n"
        done = await z.run_in_netns(pid, ["ip", "-batch", "-"], stdin=script)
        assert done == nsexec.Completed(0, b"")
        done = await z.run_in_netns(pid, ["sh", "-c", "ip -o addr; ls /usr/share; id -u"])
        assert b"10.9.9.9/32" in done.output
        assert len(done.output.splitlines()) > 10  # the host's /usr/share, not the target's
        assert done.output.endswith(b"\n0\n")


async def test_a_host_program_in_the_targets_user_namespace():
    async with inside() as (z, pid):
        done = await z.run_in_userns(pid, ["readlink", "/proc/self/ns/user", "/proc/self/ns/net"])
        assert done.output.split() == [
            os.readlink(f"/proc/{pid}/ns/user").encode(),
            os.readlink("/proc/self/ns/net").encode(),
        ]


# --- ends ----------------------------------------------------------------------------------


async def test_a_target_that_is_gone():
    done = await trio.run_process(["sh", "-c", "echo $$"], capture_stdout=True)
    async with open_zygote() as z:
        with pytest.raises(NotFound, match="has exited"):
            await z.run_in_netns(int(done.stdout), ["true"])


async def test_a_program_dies_when_its_supervisor_is_killed(tmp_path):
    async with inside() as (z, pid):
        script = f"echo $$ > {tmp_path}/pid; sleep 0.5; kill -9 $PPID; exec sleep 907"
        with pytest.raises(Unavailable, match="helper was killed"):
            await sh(z, pid, script)
        with suppress(ProcessLookupError):
            await exited(syscalls.pidfd_open(int((tmp_path / "pid").read_text())))
        assert await sh(z, pid, "echo back") == (0, "back\n")


async def test_the_helper_and_its_programs_die_with_the_agent():
    code = """
import os, trio
from edgek.host.runtime.exec.nsexec import _host_request, open_zygote
async def main():
    async with open_zygote() as z:
        child = await z._link.start(_host_request(os.getpid(), ["sleep", "909"], ()), (0, 2, 2))
        print(z._link.process.pid, child.pid, flush=True)
        await trio.sleep_forever()
trio.run(main)
"""
    agent = await trio.lowlevel.open_process(
        [sys.executable, "-c", code], stdout=subprocess.PIPE, cwd=ROOT
    )
    async with agent.stdout:
        line = b""
        while not line.endswith(b"\n"):
            line += await anext(agent.stdout)
    helper, program = (syscalls.pidfd_open(int(pid)) for pid in line.split())
    agent.kill()
    await agent.wait()
    await exited(helper)
    await exited(program)


async def test_the_helper_starts_on_first_use_and_stays_small():
    async with inside() as (z, pid):
        assert z._link.process is None
        await sh(z, pid, "true")
        lines = (await trio.Path(f"/proc/{z._link.process.pid}/smaps_rollup").read_text()).split(
            "\n"
        )
        assert sum(int(line.split()[1]) for line in lines if line.startswith("Private_")) < 6 << 10
