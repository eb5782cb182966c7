"""Runs a command as a person who is logged in to a simulated host. The command sees that host's
files, and reaches root on every host, where the product's own code does root's work."""

from __future__ import annotations

import io
import json
import os
import posixpath
import random
import re
from collections.abc import Callable
from contextlib import chdir
from functools import partial
from types import SimpleNamespace

from edgek.client.failure import Failure
from edgek.client.routes import file_sessions
from edgek.host.facts import docker_volumes
from edgek.host.install import project_home, project_rename
from edgek.host.install.grants import folder as folder_grant
from edgek.procedures.docker import docker
from edgek.procedures.homes import as_root
from edgek.procedures.hosts import ssh
from edgek.procedures.manifests import compose, survey, trust
from tests.simulation.cluster.agent import Machine
from tests.simulation.storage import drive, terminal
from tests.simulation.storage.tasks import Patch, Patched

_islink, _realpath = posixpath.islink, posixpath.realpath
_open, _readlink, _real_contents = os.open, os.readlink, project_home._contents


class Keyboard(io.StringIO):
    """A terminal on which each question gets the answer of a function."""

    def __init__(self, answer: Callable[[], str]) -> None:
        super().__init__()
        self._answer = answer

    def isatty(self) -> bool:
        return True

    def readline(self, *_: object) -> str:
        return f"{self._answer()}\n"


class Login:
    """Stands in for `ssh.Host`. Without a destination, it is the person's own host."""

    def __init__(self, here: Machine, _stack, destination: str | None, console, _say=None) -> None:
        world = here.drive.world
        self.name, self.console = destination or here.name, console
        self._machine = world.machine_called(self.name.rpartition("@")[2])
        if self._machine.place in world.net.down:
            raise Failure(f"cannot log in to {self.name}", reason="Unreachable")

    def ask(self, _verb: str) -> dict:
        agent = self._machine.agent
        return {"node": self._machine.name, "nodeID": agent and agent.node_id}

    def call(self, *argv: str, data: bytes) -> dict:
        disk = self._machine.drive
        # The simulated folders are below /proc, and a host there has its grant from the start.
        surroundings = Patched((
            (project_home, "gives_grants", lambda: False),
            (project_home, "_owner", lambda _: project_home._Owner(os.geteuid(), os.getegid())),
            (project_rename, "why_not_granted", lambda _: ""),
            (folder_grant, "refuse_home", lambda _: None),
            (folder_grant, "disk_of", lambda _: "/"),
            (project_home, "_contents", _contents),
            (os, "statvfs", disk.statvfs), (os, "fsync", bool),
        ))  # fmt: skip
        with chdir(disk.home), surroundings:
            answer = as_root.carry_out(argv[-1], as_root.decode(data.decode()))
        return json.loads(json.dumps(answer))


def _contents(path) -> tuple[float | None, int | None]:
    """A write has the size that the agents report for it."""
    changed_at, size_bytes = _real_contents(path)
    return changed_at, len(drive.read(path)) * drive.WRITE_BYTES or size_bytes


def run(machine: Machine, command: str, stdin: io.StringIO | None = None) -> terminal.Result:
    home, entropy = machine.drive.home, random.Random(machine.drive.world.rng.random()).randbytes
    surroundings = Patched((
        (os, "urandom", entropy), (random, "_urandom", entropy),
        *_root_as_a_directory(machine.drive.world.directory), (os, "environ", {"HOME": home}),
        (ssh, "Host", partial(Login, machine)), (project_home, "gives_grants", lambda: True),
        (survey, "_gives_grants", lambda: False), (trust, "GRANTS_FILE", f"{home}/grants.json"),
        (docker, "SOCKET", f"{home}/docker.sock"), (docker_volumes, "read", dict),
        (file_sessions, "select", SimpleNamespace(select=_select)),
    ))  # fmt: skip
    compose.local_node.cache_clear()
    try:
        with chdir(home), surroundings:
            return terminal.run(machine.agent, command, stdin)
    finally:
        compose.local_node.cache_clear()


def _root_as_a_directory(hosts: str) -> list[Patch]:
    """Every simulated path leads through the two links of `drive.ROOT`. Code that refuses or
    resolves links must take them for directories."""
    home = re.compile(f"^{re.escape(hosts)}/[^/]+")

    def realpath(path, **how) -> str:
        return home.sub(drive.ROOT, _realpath(path, **how))

    def readlink(path, **how):
        target = _readlink(path, **how)
        return home.sub(drive.ROOT, target) if str(path).startswith("/proc/self/fd/") else target

    def islink(path) -> bool:
        return str(path) not in (drive.ROOT, posixpath.dirname(drive.ROOT)) and _islink(path)

    def open_(name, flags, *more, **how) -> int:
        ignored = os.O_NOFOLLOW if name in ("self", "cwd") else 0
        return _open(name, flags & ~ignored, *more, **how)

    return [
        (posixpath, "realpath", realpath), (posixpath, "islink", islink),
        (os, "readlink", readlink), (os, "open", open_),
    ]  # fmt: skip


def _select(sockets: list, writable: list, *_: object) -> tuple[list, list, list]:
    return [each for each in sockets if each.is_readable()], writable, []
