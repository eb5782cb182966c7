"""A program that freezes containers until its input ends: `freezer.py LIMIT_S ID=PID...`.

It runs as root in Podman's namespaces and may use only the standard library. It prints "frozen".
When its input ends or the limit passes, it thaws the containers and prints "held" if they were
frozen all along. Any other line is an error message.

A container with a cgroup of its own is frozen by `cgroup.freeze`, which its processes cannot
notice. Others get SIGSTOP. A container's processes are those in the mount namespace of its first
process, which includes commands started by exec, and their descendants.

The work is done by a child in a new session, because the exec helper kills this program's session
when the agent dies. If the child is killed instead, the parent thaws.
"""

from __future__ import annotations

import os
import select
import signal
import sys
import time
from contextlib import suppress

CGROUP_ROOTS = ("/sys/fs/cgroup", "/sys/fs/cgroup/unified")
POLL_S = 0.001
HALTED = ("T", "t", "Z", "X")  # states in /proc/PID/stat


class Freezer:
    def __init__(self, containers: dict[str, int]) -> None:
        spaces = {_namespace(pid) for pid in containers.values()}
        self._namespaces = spaces - {"", _namespace(os.getpid())}
        groups = (_own_group(container, pid) for container, pid in containers.items())
        self._groups = dict(filter(None, groups))  # each cgroup's directory, by its path
        self._stopped: list[int] = []

    def freeze(self, deadline: float) -> bool:
        """Freeze the containers. Return False if the deadline or the input's end came first."""
        for directory in self._groups.values():
            _write(f"{directory}/cgroup.freeze", "1")
        while True:
            running = self._running()
            if not running and self._groups_frozen():
                return True
            # Parents stop first. A shell then never sees its job stop, and a parent that waits in
            # vfork() is not left waiting for a stopped child.
            for pid in (pid for pid, parent in running.items() if parent not in running):
                if pid not in self._stopped:
                    self._stopped.append(pid)
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGSTOP)
            if _input_ends(POLL_S) or time.monotonic() > deadline:
                return False

    def is_frozen(self) -> bool:
        return self._groups_frozen() and not self._running()

    def thaw(self, *, everything: bool = False) -> None:
        """Let the containers run again.

        Without `everything`, processes that were stopped beforehand stay stopped.
        """
        for pid in reversed(list(self._members()) if everything else self._stopped):
            with suppress(OSError):
                os.kill(pid, signal.SIGCONT)
        for directory in self._groups.values():
            with suppress(OSError):
                _write(f"{directory}/cgroup.freeze", "0")

    def _groups_frozen(self) -> bool:
        """Return whether the kernel has finished freezing all of the containers' own cgroups."""
        return not any("frozen 0" in _read(f"{d}/cgroup.events") for d in self._groups.values())

    def _running(self) -> dict[int, int]:
        """Return the processes that still need a signal, with their parents."""
        groups = tuple(f"{group}/" for group in self._groups)
        return {
            pid: parent
            for pid, parent in self._members().items()
            if not f"{_group(pid)}/".startswith(groups) and not _is_halted(pid)
        }

    def _members(self) -> dict[int, int]:
        """Return the pid of each process in the containers, with its parent's."""
        stats = {int(n): _stat(f"/proc/{n}") for n in os.listdir("/proc") if n.isdigit()}
        parents = {pid: int(stat[1]) for pid, stat in stats.items() if stat}
        members = {pid: parents[pid] for pid in parents if _namespace(pid) in self._namespaces}
        while True:
            children = {
                pid: parent
                for pid, parent in parents.items()
                if parent in members and pid not in members
            }
            if not children:
                return members
            members |= children


def _own_group(container: str, pid: int) -> tuple[str, str] | None:
    """Return the path and directory of the container's own cgroup, if it can be frozen."""
    parts = _group(pid).split("/")
    for depth, name in enumerate(parts, 1):
        if name.removesuffix(".scope") == f"libpod-{container}":
            group = "/".join(parts[:depth])
            for root in CGROUP_ROOTS:
                if os.access(f"{root}{group}/cgroup.freeze", os.W_OK):
                    return group, root + group
    return None


def _group(pid: int) -> str:
    """Return the path of a process's cgroup (version 2), or ""."""
    lines = _read(f"/proc/{pid}/cgroup").splitlines()
    return next((line[3:] for line in lines if line.startswith("0::")), "")


def _threads(pid: int) -> list[str]:
    """Return the directory in /proc of each thread of a process."""
    try:
        return [f"/proc/{pid}/task/{name}" for name in os.listdir(f"/proc/{pid}/task")]
    except OSError:
        return []


def _namespace(pid: int) -> str:
    """Return the mount namespace of a process, or "" if that cannot be read."""
    for thread in _threads(pid):  # The first thread has no namespace once it has exited.
        try:
            return os.readlink(f"{thread}/ns/mnt")
        except PermissionError:
            break
        except OSError:
            continue
    return ""


def _is_halted(pid: int) -> bool:
    """Return whether every thread of a process is stopped or dead."""
    return all(stat[0] in HALTED for stat in map(_stat, _threads(pid)) if stat)


def _stat(directory: str) -> list[str]:
    """Return the fields after the name in a `stat` file of /proc: state, parent and so on."""
    return _read(f"{directory}/stat").rpartition(")")[2].split()


def _read(path: str) -> str:
    """Return a file's text, or "" if it cannot be read."""
    try:
        with open(path, errors="replace") as file:
            return file.read()
    except OSError:
        return ""


def _write(path: str, text: str) -> None:
    """Write to a cgroup's file, unless the cgroup is gone."""
    with suppress(FileNotFoundError), open(path, "w") as file:  # The container may have exited.
        file.write(text)


def _input_ends(within_s: float) -> bool:
    """Wait up to `within_s` for stdin to end, and return whether it did."""
    return bool(select.select([0], [], [], max(within_s, 0))[0])


def _hold(freezer: Freezer, deadline: float) -> str:
    """Keep the containers frozen until stdin ends, thaw them, and return the line to print."""
    try:
        if not freezer.freeze(deadline):
            return "a process did not stop in time"
        os.write(1, b"frozen\n")
        if not _input_ends(deadline - time.monotonic()):
            return "the time limit passed"
        return "held" if freezer.is_frozen() else "something else resumed a process"
    except OSError as error:
        return str(error)
    finally:
        freezer.thaw()


def main() -> None:
    """Freeze the containers in a child process, and thaw them if that child is killed."""
    for number in (signal.SIGTERM, signal.SIGHUP, signal.SIGINT):
        signal.signal(number, signal.SIG_IGN)  # systemd stops the exec helper with the agent.
    deadline = time.monotonic() + float(sys.argv[1])
    freezer = Freezer({id: int(pid) for id, pid in (arg.split("=") for arg in sys.argv[2:])})
    if child := os.fork():
        if os.waitpid(child, 0)[1]:
            freezer.thaw(everything=True)
        return
    os.setsid()
    with suppress(BrokenPipeError):
        os.write(1, f"{_hold(freezer, deadline)}\n".encode())


if __name__ == "__main__":
    main()
