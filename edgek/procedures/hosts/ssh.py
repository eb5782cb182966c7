"""Runs commands as root on this host, or on another with the person's own `ssh` and `sudo`."""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterable
from contextlib import ExitStack, suppress
from typing import IO, Any

from edgek.client.console import Console
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.routes import cluster
from edgek.host.install import packages
from edgek.host.install.system import STATE, VENV
from edgek.procedures.hosts import person

EDGEK = str(VENV / "bin" / "edgek")
IDENTITY = str(STATE / "identity.json")
SSH_FAILED = 255
_USAGE_ERROR = 2
_OPTIONS = "ControlMaster=auto ControlPersist=15m ServerAliveInterval=15 RemoteCommand=none"
_FACTS = "echo; echo $(id -u) $(uname -s) $(uname -m) $(getconf LONG_BIT)"
_ARCHITECTURES = {"Linux x86_64 64": "amd64", "Linux aarch64 64": "arm64"}
_CHUNK = 1 << 18
Say = Callable[[str], None]


def step(console: Console, message: str) -> None:
    console.say(f"==> {message}")


class ClusterQueries:
    """Queries the cluster by running the CLI, with sudo if the user is not in the group edgek."""

    def __init__(self, client: Client, console: Console) -> None:
        self.is_here = not client.remote
        self._edgek = [sys.executable, "-PBm", "edgek.cli.main"]
        try:
            cluster.get(client, "tokens")
        except Failure as failure:
            if failure.reason != "Forbidden" or client.remote or not shutil.which("sudo"):
                raise
            step(console, "This login is not in the group edgek, so sudo is used on this host")
            self._edgek = ["sudo", *self._edgek, "--socket", client.path]
            if subprocess.run(["sudo", "true"]).returncode != 0:
                raise Failure(
                    "only an administrator of the cluster can do this",
                    "log in as a member of the group edgek, or as a user who may use sudo",
                ) from None

    def run(self, *argv: str) -> subprocess.CompletedProcess[bytes]:
        return subprocess.run([*self._edgek, *argv], stdout=subprocess.PIPE)

    def ask(self, *argv: str) -> Any:
        if (done := self.run(*argv, "-o", "json")).returncode != 0:
            raise Failure(
                f"`edgek {argv[0]}` failed here", "correct this and run the command again"
            )
        return json.loads(done.stdout)


class Host:
    """One login, which ends with `stack`. Without a destination, it is this host.

    The login is told by `say`, which is the console's unless it is given."""

    def __init__(
        self, stack: ExitStack, destination: str | None, console: Console, say: Say | None = None
    ) -> None:
        self.console = console
        self.name = "this host" if destination is None else destination
        self._ssh: list[str] = []
        self._sudo: list[str] = []
        self._password = b""
        self._person: dict[str, Any] = {}
        if destination is not None:
            self._prepare(stack, say or console.say)
        done = self._run(["sh", "-c", _FACTS], stderr=None)
        if done.returncode != 0:
            hint = f"make this work first: ssh -- {shlex.quote(self.name)} true"
            if self._person:
                hint = f"sudo hides your SSH agent, so run edgek without sudo, or {hint}"
            raise Failure(f"cannot log in to {self.name}", hint, reason="Unreachable")
        last = done.stdout.decode(errors="replace").strip().rpartition("\n")[2]
        uid, _, system = last.partition(" ")
        if system not in _ARCHITECTURES:
            message = f"{self.name} is not supported: it runs {system}-bit"
            raise Failure(message, "edgek needs a 64-bit Linux on amd64 or arm64")
        self.arch = _ARCHITECTURES[system]
        if uid != "0":
            self._become_root()

    def _prepare(self, stack: ExitStack, say: Say) -> None:
        if not shutil.which("ssh"):
            raise Failure(
                "this host has no ssh", f"run: {packages.install_command([packages.SSH])}"
            )
        # A socket's path must be short, which one in TMPDIR may not be.
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="edgek-ssh", dir="/tmp"))
        keys = ""
        if os.geteuid() == 0 and int(os.environ.get("SUDO_UID", 0)):
            user, self._person = person.login(), person.process_options()
            os.chown(folder, user.pw_uid, user.pw_gid)
            keys = f" with {user.pw_name}'s keys"
        say(f"==> Logging in to {self.name}{keys}")
        ssh = ["ssh", "-T", "-S", f"{folder}/socket", *(f"-o{o}" for o in _OPTIONS.split())]
        self._ssh = [*ssh, "--", self.name]
        leave = [*ssh, "-O", "exit", "--", self.name]
        stack.callback(lambda: subprocess.run(leave, capture_output=True, **self._person))

    def _become_root(self) -> None:
        """Over SSH, sudo reads its password from the first line of each command's input. With -k
        it always does, so the command never gets that line."""
        self._sudo = ["sudo", "-kn"] if self._ssh else ["sudo"]
        done = self._run(["sh", "-c", ":"])
        for _ in range(3):
            if done.returncode != 1 or not self._ssh or not self.console.can_ask:
                break
            password = self.console.prompt(f"Password for sudo on {self.name}", hidden=True)
            self._sudo, self._password = ["sudo", "-kSp", ""], os.fsencode(password) + b"\n"
            done = self._run(["sh", "-c", ":"])
        if done.returncode != 0:
            said = done.stderr.decode(errors="replace").strip()
            how = "check the password" if self.console.can_ask else "a password needs a terminal"
            hint = f"{how}; or log in as root, or as a user who may use sudo"
            raise Failure(f"sudo does not work on {self.name}: {said}", hint)

    def _command(self, argv: list[str]) -> list[str]:
        argv = [*self._sudo, *argv]
        return [*self._ssh, shlex.join(argv)] if self._ssh else argv

    def _run(
        self, argv: list[str], stderr: int | None = subprocess.PIPE, data: bytes = b""
    ) -> subprocess.CompletedProcess[bytes]:
        pipes: dict[str, Any] = {"input": self._password + data, "stdout": subprocess.PIPE}
        return subprocess.run(self._command(argv), stderr=stderr, **pipes, **self._person)

    def output(self, *argv: str) -> str:
        """What a command prints, whether or not it succeeds."""
        done = self._run(list(argv))
        if done.returncode == SSH_FAILED:
            raise Failure(f"the connection to {self.name} was lost", "run the command again")
        return done.stdout.decode(errors="replace")

    def ask(self, *argv: str) -> Any:
        """The answer of the edgek that is installed there, or an empty one."""
        said = self.output(EDGEK, *argv, "-o", "json")
        _, brace, rest = said.partition("{\n")  # after a greeting
        return json.loads(brace + rest or "{}")

    def call(self, *argv: str, data: bytes) -> dict[str, Any]:
        """Run the installed edgek with `data` as its input, and return its JSON. Raises Failure."""
        done = self._run([EDGEK, *argv], data=data)
        said = done.stderr.decode(errors="replace").strip().removeprefix("edgek: ")
        if self._ssh and done.returncode == SSH_FAILED:
            raise Failure(f"the connection to {self.name} was lost", "run the command again")
        if done.returncode == _USAGE_ERROR:
            hint = "to upgrade it, run: edgek node upgrade"
            raise Failure(f"the edgek on {self.name} is too old for this", hint)
        if done.returncode:
            raise Failure(f"on {self.name}: {said}")
        _, brace, rest = done.stdout.partition(b"{\n")  # after a greeting
        return dict(json.loads(brace + rest))

    def show(self, *argv: str, data: bytes = b"", say: Say | None = None) -> bool:
        """Run a command with `data` as its input, print its output, and say if it succeeded."""
        pipe, data, say = subprocess.PIPE, self._password + data, say or self.console.say
        process: Any
        with subprocess.Popen(
            self._command(list(argv)),
            stdin=pipe,
            stdout=pipe,
            stderr=subprocess.STDOUT,
            **self._person,
        ) as process:
            with suppress(BrokenPipeError), process.stdin:  # Its output says why.
                self._send(data, process.stdin)
            for line in process.stdout:
                say(f"    {self.name}: {line.decode(errors='replace').rstrip()}")
        if self._ssh and process.returncode == SSH_FAILED:
            hint = "what was started there may go on; run the command again in a minute"
            raise Failure(f"the connection to {self.name} was lost", hint)
        return not process.returncode

    def _send(self, data: bytes, pipe: IO[bytes]) -> None:
        if len(data) <= _CHUNK:
            pipe.write(data)
            return
        with self.console.bar(total=len(data)) as bar:
            for at in range(0, len(data), _CHUNK):
                bar.advance(pipe.write(data[at : at + _CHUNK]))


def node_id(host: Host, *, stopped_too: bool) -> str:
    """Return the id of the node that runs there, or "". With `stopped_too`, it is enough that the
    node is installed."""
    if found := host.ask("init"):
        return str(found["nodeID"])
    if not stopped_too:
        return ""
    from edgek.cluster.store import layout

    saved = host.output("sh", "-c", 'command -v "$0" && cat "$1"', EDGEK, IDENTITY)
    key = re.search(r'"node_key": *"([0-9a-f]+)"', saved)
    return layout.node_id(key[1]) if key else ""


def reach(
    stack: ExitStack,
    member: dict[str, Any],
    destinations: Iterable[str | None],
    console: Console,
    say: Say,
    *,
    stopped_too: bool = False,
) -> Host | None:
    """Log in to the first destination on which the member runs. Raises Failure."""
    for destination in destinations:
        try:
            host = Host(stack, destination, console, say)
        except Failure as failure:
            if failure.reason != "Unreachable":
                raise
            continue
        if node_id(host, stopped_too=stopped_too) == member["nodeID"]:
            return host
        say(f"==> The member {member['name']} does not run on {host.name}")
    return None
