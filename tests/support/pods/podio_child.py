"""What `test_podio_real.py` does as the agent's user: one scenario a process, asserts inside.

usage: podio_child.py SCENARIO JSON     exit code 0, or the traceback on stderr
"""

from __future__ import annotations

import json
import os
import random
import re
import signal
import sys
from contextlib import aclosing, suppress
from pathlib import Path

import pytest
import trio
from attrs import evolve, frozen

from edgek.api.container import Container, ExecAction, LifecycleHandler, Probe
from edgek.api.meta import ObjectMeta
from edgek.api.pod import Pod, PodSpec
from edgek.config import Config
from edgek.errors import BadRequest, NotFound, RuntimeFailed, TooManyRequests
from edgek.host.mounts.cleanup import cleanup, pause_pid
from edgek.host.mounts.prepare import pod_dir
from edgek.host.runtime.exec import nsexec
from edgek.host.runtime.exec.nsexec import open_zygote
from edgek.host.runtime.exec.oci import conmon_of
from edgek.pods.exec.io import NodePodIO
from edgek.pods.hooks import HookRunner
from edgek.pods.probes.runner import Prober

WORLD = json.loads(sys.argv[2])
PID = WORLD.get("pid", 0)
CONFIG = Config(
    node_name="attic",
    state_dir=Path(WORLD["state"]),
    run_dir=Path(WORLD["state"]) / "run",
    podman_socket=Path(WORLD["runtime"]) / "podman.sock",
)
POD = Pod(
    metadata=ObjectMeta(name="web-0", namespace="shop", uid="u-1"),
    spec=PodSpec(containers=(Container(name="web"),), node_name="attic"),
)


@frozen
class Runs:
    pid: int
    first_attempt: int = 0


class FakePods:
    def __init__(self, pid):
        self.pid = pid
        self.adopted = trio.Event()
        self.adopted.set()

    def running(self, uid, container):
        assert (uid, container) == ("u-1", "web")
        return Runs(self.pid) if self.pid else None


def pod_io(zygote, pid=PID):
    io = NodePodIO(CONFIG, zygote)
    io.pods = FakePods(pid)
    return io


def first_process():
    return status_of(Path(f"/proc/{PID}/status").read_text())


def status_of(text):
    return dict(line.split(":\t", 1) for line in text.splitlines() if ":\t" in line)


async def inside(zygote, script):
    done = await zygote.run(PID, ["sh", "-c", script], timeout_s=30)
    assert not done.timed_out
    return done.exit_code, done.output.decode()


async def exec_is_a_process_of_the_container():
    """Identity, environment, rights and filter as the container was created with."""
    async with open_zygote() as z:
        _, out = await inside(z, "cat /proc/self/status; echo; echo $FOO $HOME; pwd; id; exit 0")
        text, words = out.split("\n\n", 1)
        mine, first = status_of(text), status_of((await inside(z, "cat /proc/1/status"))[1])
        for name in ("CapBnd", "CapInh", "CapAmb", "Seccomp", "NoNewPrivs", "Umask", "Uid", "Gid"):
            assert mine[name] == first[name], (name, mine[name], first[name])
        assert mine["CapEff"] == mine["CapPrm"] == WORLD["caps"]
        assert mine["Seccomp"] == "2"
        assert mine["NSpid"].split()[-1] == mine["Pid"]
        assert words.splitlines() == WORLD["words"], words
        _, out = await inside(z, "ls /proc/self/fd")
        assert out.split() == ["0", "1", "2", "3"]  # 3 is ls reading its own directory
        async with await z.start(PID, ["sleep", "1000"]) as session:
            await until_executed(session, "sleep")
            for name in ("cgroup", "limits", "oom_score_adj"):
                ours, its = (Path(f"/proc/{p}/{name}") for p in (session.child.pid, PID))
                assert comparable(ours) == comparable(its), name
        assert (await inside(z, "echo x > /dev/stdout"))[1] == "x\n"


def comparable(file):
    """runc 1.1 sometimes raises the soft limit on open files to the hard one, which still holds."""
    conmon = status_of(Path(f"/proc/{PID}/status").read_text())["PPid"]
    if b"/runc\0" not in Path(f"/proc/{conmon}/cmdline").read_bytes():
        return file.read_text()
    return re.sub(r"(Max open files) +\d+ +", r"\1 ", file.read_text())


async def exec_knows_what_the_first_process_has_forgotten():
    """That one cleared its environment and became another user; its container is root's."""
    status = first_process()
    assert status["Uid"].split()[0] != str(os.getuid())
    async with open_zygote() as z:
        _, out = await inside(z, "echo $FOO; id -u; grep CapEff /proc/self/status")
        assert out.split() == ["bar", "0", "CapEff:", WORLD["caps"]]


async def exec_session_with_a_terminal():
    async with open_zygote() as z:
        session = await pod_io(z).exec(POD, "web", ["sh"], stdin=True, tty=True)
        async with session:
            await session.resize(91, 17)
            await session.send_stdin(
                b"busybox stty size; busybox tty; echo again > $(busybox tty); echo $((6*7)); "
                b"kill -9 $$\n"
            )
            said = b""
            while (out := await session.receive()) is not None:
                assert out[0] == 1
                said += out[1]
            assert b"17 91\r\n" in said
            assert b"\n/dev/pts/0\r\nagain\r\n42\r\n" in said, said
            assert await session.wait() == 137


async def exec_session_with_pipes():
    async with open_zygote() as z:
        script = "cat; echo end; echo oops >&2; sleep 1000 & exit 5"
        session = await pod_io(z).exec(POD, "web", ["sh", "-c", script], stdin=True)
        async with session:
            async with trio.open_nursery() as nursery:

                async def feed():
                    for _ in range(64):
                        await session.send_stdin(b"0123456789abcdef" * 1024)
                    await session.close_stdin()

                nursery.start_soon(feed)
                got = {1: b"", 2: b""}
                while (out := await session.receive()) is not None:
                    got[out[0]] += out[1]
            assert len(got[1]) == 1 << 20 | 4
            assert got[1].endswith(b"end\n")
            assert got[2] == b"oops\n"
            assert await session.wait() == 5


async def exec_refusals():
    async with open_zygote() as z:
        for pods, container, error, words in (
            (FakePods(0), "web", BadRequest, "is not running"),
            (FakePods(PID), "nope", NotFound, "is not in pod"),
            (FakePods(2**22 - 3), "web", BadRequest, "just exited"),
        ):
            io = pod_io(z)
            io.pods = pods
            try:
                await io.exec(POD, container, ["true"])
            except error as caught:
                said = str(caught)
            assert words in said, said
        session = await pod_io(z).exec(POD, "web", ["no-such"])
        async with session:
            assert await session.receive() == (2, b"edgek: exec no-such: not found\n")
            assert await session.wait() == 127


async def until_executed(session, program):
    """The runtime can exit before its child has executed the program. Until then, that child has
    the runtime's command line."""
    line = trio.Path(f"/proc/{session.child.pid}/cmdline")
    with trio.fail_after(60):
        while not (await line.read_bytes()).startswith(program.encode()):  # noqa: ASYNC110
            await trio.sleep(0.02)


def command_lines():
    for path in Path("/proc").glob("[0-9]*/cmdline"):
        with suppress(OSError):
            yield path.read_bytes()


async def until_no_process(zygote, name):
    while name in (await inside(zygote, "busybox ps"))[1]:  # noqa: ASYNC110
        await trio.sleep(0.02)


async def exec_obeys_the_containers_filter():
    """The container's seccomp profile refuses mkdir and nothing else."""
    async with open_zygote() as z:
        code, out = await inside(z, "touch /tmp/file && busybox mkdir /tmp/directory")
        assert code == 1
        assert "can't create directory '/tmp/directory': Operation not permitted" in out


async def exec_results():
    async with open_zygote() as z:
        assert await inside(z, "echo out; echo err >&2; exit 3") == (3, "out\nerr\n")
        assert await inside(z, "kill -15 $$") == (-15, "")
        assert await inside(z, "cat") == (0, "")
        assert await inside(z, "sleep 900 & echo started") == (0, "started\n")
        code, out = await inside(z, "busybox yes | busybox head -c 500000; exit 5")
        assert (code, len(out)) == (5, nsexec.OUTPUT_BYTES_MAX)
        for name, code, reason in (
            ("nope", 127, "not found"),
            ("/no/pe", 127, "not found"),
            ("/etc/passwd", 126, "Permission denied"),
            ("/etc", 126, "Permission denied"),
        ):
            done = await z.run(PID, [name], timeout_s=30)
            assert done == nsexec.Completed(code, f"edgek: exec {name}: {reason}\n".encode()), done
        async with await z.start(PID, ["nope"], tty=True) as session:
            assert await session.receive() == (1, b"edgek: exec nope: not found\r\n")
            assert (await session.receive(), await session.wait()) == (None, 127)
        await inside(z, "echo '#!/no/shell' > /tmp/script; busybox chmod +x /tmp/script")
        done = await z.run(PID, ["/tmp/script"], timeout_s=30)
        assert done.exit_code != 0
        assert b"no such file" in done.output.lower(), done
        hook = LifecycleHandler(exec=ExecAction(command=("sh", "-c", "echo $FOO; exit 4")))
        assert await HookRunner(z).run(hook, Container(name="web"), PID, "") == (
            "command ended with exit code 4: bar"
        )


async def exec_is_killed():
    """By a timeout, by leaving the session, and by a cancellation at any moment of its start."""
    script = "sleep 901 & sh -c 'sleep 901; true' & echo begun; wait"
    async with open_zygote() as z:
        assert (await z.run(PID, ["sh", "-c", script], timeout_s=0.2)).timed_out
        await until_no_process(z, "sleep 901")
        for tty in (False, True):
            async with await z.start(PID, ["sh", "-mc" if tty else "-c", script], tty=tty) as shell:
                assert b"begun" in (await shell.receive())[1]
            await until_no_process(z, "sleep 901")
        for delay_s in (0.001, 0.003, 0.01, 0.03, 0.1):
            with trio.move_on_after(delay_s):
                await z.run(PID, ["sleep", "901"], timeout_s=60)
        helper = z._link.process.pid
        while await trio.Path(f"/proc/{helper}/task/{helper}/children").read_text():  # noqa: ASYNC110
            await trio.sleep(0.02)
        assert "sleep 901" not in (await inside(z, "busybox ps"))[1]


async def exec_leaves_nothing_and_shows_no_secret():
    container = conmon_of(PID).container.encode()
    before = [line for line in command_lines() if container in line]
    async with open_zygote() as z:
        requests, start = [], z._link.start
        z._link.start = lambda request, stdio: requests.append(request) or start(request, stdio)
        assert await inside(z, "echo $PASSWORD") == (0, "hunter2\n")
        async with await z.start(PID, ["sleep", "1000"], tty=True) as session:
            await until_executed(session, "sleep")
            assert [line for line in command_lines() if container in line] == before
        assert not any("hunter2" in str((r["argv"], r["env"])) for r in requests)
    assert not any(name.startswith("exec-") for name in os.listdir(WORLD["runtime"]))


async def exec_sessions_are_limited():
    nsexec.SESSIONS_MAX = 1
    async with open_zygote() as z:
        async with await z.start(PID, ["sleep", "1000"]):
            with pytest.raises(TooManyRequests, match="1 open sessions"):
                await z.start(PID, ["true"])
        with pytest.raises(RuntimeFailed, match="conmon has exited"):
            await z.start(os.getpid(), ["true"])
        async with await z.start(PID, ["true"]) as session:
            assert await session.wait() == 0


async def probes_by_exec():
    c = Container(
        name="web",
        readiness_probe=Probe(exec=ExecAction(command=("sh", "-c", "test -e /tmp/ready"))),
        liveness_probe=Probe(
            exec=ExecAction(command=("sh", "-c", "test ! -e /tmp/dead || { echo dead; exit 1; }")),
            period_seconds=1,
        ),
    )
    facts, events, changed = [], [], trio.Event()

    def report(new):
        facts.append(new)
        changed.set()

    def tell(*event):
        events.append(event)

    async with open_zygote() as z, trio.open_nursery() as nursery:
        prober = Prober(z, rng=random.Random(1))
        nursery.start_soon(prober.run, POD, c, PID, lambda: "", report, tell)
        await changed.wait()
        assert not facts[-1].ready
        changed = trio.Event()
        await inside(z, "touch /tmp/ready")
        await changed.wait()
        assert facts[-1].ready
        changed = trio.Event()
        await inside(z, "touch /tmp/dead")
        while not facts[-1].failed:
            await changed.wait()
            changed = trio.Event()
        assert facts[-1].failed == "its liveness probe failed: dead", facts[-1]
        assert events[-1] == ("Warning", "Unhealthy", "web: Liveness probe failed: dead")
        assert await inside(z, "rm /tmp/ready /tmp/dead") == (0, "")


async def logs_follow_to_the_end():
    """Through conmon's rotation; the container is told to end while it is followed."""
    async with open_zygote() as z:
        io = pod_io(z)
        seen, told = [], False
        async with aclosing(io.logs(POD, "web", follow=True)) as chunks:
            text = b""
            async for chunk in chunks:
                text += chunk
                *lines, text = text.split(b"\n")
                seen += lines
                if len(seen) > 3000 and not told:
                    told = True
                    await inside(z, "touch /tmp/stop")
        numbers = [int(line.split()[1]) for line in seen[:-1]]
        assert seen[-1] == b"the last words", seen[-3:]
        assert numbers == sorted(set(numbers))  # in order, none doubled
        assert len(numbers) > 3000
        assert conmon_of(PID) is None
        newest = b"".join([chunk async for chunk in io.logs(POD, "web", tail=1)])
        assert newest == b"the last words\n"
        stamped = b"".join([c async for c in io.logs(POD, "web", tail=1, timestamps=True)])
        assert stamped.endswith(b" the last words\n")
        assert stamped[:2] == b"20"
        old = [c async for c in io.logs(POD, "web", since_s=0.0001)]
        assert old == []
        try:
            await anext(io.logs(POD, "web", previous=True))
        except BadRequest as caught:
            said = str(caught)
        assert "previous terminated container web" in said


async def cleanup_of_what_containers_made():
    where = pod_dir(CONFIG, "u-9") / "volumes" / "empty-dir" / "data"
    assert where.is_dir()
    left = await cleanup(CONFIG, "u-9")
    assert left == (pod_dir(CONFIG, "u-9"),)  # another user's files are in there
    async with open_zygote() as z:
        assert pause_pid(CONFIG) is not None
        assert await cleanup(CONFIG, "u-9", z, pause_pid(CONFIG)) == ()
        assert not pod_dir(CONFIG, "u-9").exists()
        assert await cleanup(CONFIG, "u-9", z, pause_pid(CONFIG)) == ()


async def exec_ends_with_the_container():
    async with open_zygote() as z:
        async with await z.start(PID, ["sleep", "1000"]) as process:
            os.kill(PID, signal.SIGKILL)
            assert await process.wait() == 137
        try:
            await z.run(PID, ["true"], timeout_s=10)
        except NotFound as caught:
            said = str(caught)
        assert "has exited" in said


async def attach_to_the_program():
    async with open_zygote() as zygote:
        io = pod_io(zygote)
        with pytest.raises(BadRequest, match="stdin: true"):
            await io.attach(POD, "web", stdin=True)
        fed = evolve(POD, spec=evolve(POD.spec, containers=(Container(name="web", stdin=True),)))
        async with await io.attach(fed, "web") as watching:
            async with await io.attach(fed, "web", stdin=True) as session:
                await session.send_stdin(b"one\n")
                told = {await session.receive(), await session.receive()}
                assert told == {(1, b"got one\n"), (2, b"not one\n")}
                await session.resize(80, 25)  # no terminal: nothing happens
                await session.close_stdin()
                assert await session.receive() is None
                assert await session.wait() == 0
            assert {await watching.receive(), await watching.receive()} == told


async def dial_reaches_what_listens_on_localhost():
    async with open_zygote() as zygote:
        io = pod_io(zygote)
        with pytest.raises(BadRequest, match="nothing listens there"):
            await io.dial(POD, 7001)
        stream = None
        with trio.fail_after(30):
            while stream is None:  # it may have only begun to listen
                with suppress(BadRequest):
                    stream = await io.dial(POD, 7000)
        async with stream:
            await stream.send_all(b"GET /passwd HTTP/1.0\r\n\r\n")
            await stream.send_eof()
            said = b"".join([data async for data in stream])
        assert b"root:" in said, said


if __name__ == "__main__":
    trio.run(globals()[sys.argv[1]])
