"""Runs this checkout's CLI in a fork of a process that has imported it already.

Most of a short command's processor time goes to starting Python and importing. A fork saves that,
and is still a process of its own, with the host's network, its own output and an exit code.
"""

from __future__ import annotations

import atexit
import gc
import importlib
import json
import os
import signal
import socket
import subprocess
import sys
import threading
import traceback
from contextlib import suppress
from functools import cache
from typing import IO, NoReturn

from edgek import syscalls
from tests.support import isolation
from tests.support.paths import ROOT

# The commands that a test may use as a question. They need nothing of a host but its socket.
QUESTIONS = (
    "backup list", "describe", "events", "exec", "get", "image ls", "logs", "loops", "members",
    "project history", "project list", "status", "user list", "version", "volume cat", "volume ls",
    "volume snapshots", "volume status", "volume trash", "voters list", "wait", "why",
)  # fmt: skip
# Their options that name a file or another place than the agent
OTHER_PLACES = ("--kubeconfig", "--context", "--repository", "--kit")
LATE_IMPORTS = ("edgek.cli.plain.reading", "edgek.cli.plain.elsewhere", "edgek.client.settling")
REQUEST_BYTES_MAX = 1 << 18


def environment() -> dict[str, str]:
    return {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}


_first_environment = environment()
_starting = threading.Lock()


def can_run(arguments: list[str]) -> bool:
    """Return whether this is a question, and no test has changed what Python reads at its start."""
    is_question = any(" ".join(arguments[:count]) in QUESTIONS for count in (1, 2))
    is_local = not any(word.startswith(OTHER_PLACES) for word in arguments)
    return is_question and is_local and environment() == _first_environment


def run(
    arguments: list[str], netns: str, variables: dict[str, str], timeout: float
) -> subprocess.CompletedProcess[str]:
    """Act as `subprocess.run` of `edgek` with captured text and no input."""
    argv = ["edgek", *arguments]
    request = json.dumps([argv, netns, variables, os.getcwd()]).encode()
    ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    with ours, memory_file() as out, memory_file() as err:
        with theirs, _starting:
            socket.send_fds(_parent(), [request], [theirs.fileno(), out.fileno(), err.fileno()])
        pid = int(ours.recv(16))
        ours.settimeout(timeout)
        try:
            code = int(ours.recv(16) or -signal.SIGKILL)
        except BaseException as error:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
            if isinstance(error, TimeoutError):
                raise subprocess.TimeoutExpired(argv, timeout) from None
            raise
        out.seek(0)
        err.seek(0)
        return subprocess.CompletedProcess(argv, code, out.read(), err.read())


def memory_file() -> IO[str]:
    return open(syscalls.memfd_create("output"))


@cache
def _parent() -> socket.socket:
    """Start the process that forks. It ends when the returned socket is closed."""
    ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    with theirs:
        argv = [ROOT / ".venv/bin/python", "-m", __name__]
        quiet = subprocess.DEVNULL
        process = subprocess.Popen(argv, stdin=theirs, stdout=quiet, cwd=ROOT, process_group=0)
    atexit.register(process.wait)
    atexit.register(ours.close)
    return ours


def serve() -> None:
    from edgek.cli import root

    for question in QUESTIONS:
        root.edgek.get_command(None, question.split()[0])
    for module in LATE_IMPORTS:
        importlib.import_module(module)
    gc.freeze()  # A collection in a fork would copy every page.
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # The kernel reaps the forks.
    with socket.socket(fileno=os.dup(0)) as requests, open(os.devnull) as nothing:
        os.dup2(nothing.fileno(), 0)
        while True:
            request, descriptors, _, _ = socket.recv_fds(requests, REQUEST_BYTES_MAX, 3)
            if not request:
                return
            if os.fork() == 0:
                requests.close()
                answer(request, *descriptors)
            for descriptor in descriptors:
                os.close(descriptor)


def answer(request: bytes, caller: int, out: int, err: int) -> NoReturn:
    """Run the command in this fork. The caller is sent its process id, and then its exit code."""
    from edgek.cli import root

    code = 1
    try:
        os.write(caller, b"%d" % os.getpid())
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
        os.dup2(out, 1)
        os.dup2(err, 2)
        sys.argv, netns, variables, folder = json.loads(request)
        with open(f"/run/netns/{netns}") as namespace:
            isolation.set_network(namespace.fileno())
        os.environ.update(variables)
        os.chdir(folder)
        code = root.run(sys.argv[1:])
    except Exception:
        traceback.print_exc()
    finally:
        with suppress(OSError):
            sys.stdout.flush()
            sys.stderr.flush()
            os.write(caller, b"%d" % code)
        os._exit(code)


if __name__ == "__main__":
    serve()
