"""Finds a pod's processes and kills them.

Because pids can be reused, this module opens a pidfd, checks the process again, and then signals
the pidfd. It finds processes in three ways:

- By cgroup, given as a full path or as "libpod-<container id>" at any depth. This covers all
  descendants, and /proc/PID/cgroup works even without a mounted or writable cgroup file system.
- By conmon. Without a systemd user manager, Podman 4.3 leaves rootless containers in its caller's
  cgroup. The container's main process is then the child of the conmon with `-c <container id>`.
- By the main processes that the agent has named.

Container ids are known in advance, so a container that starts late is also found. The fencer needs
no capability, because its user owns the containers' user namespace and has CAP_KILL in it.

`cgroup.kill` (Linux 5.14) kills all processes at once, even ones that fork rapidly. Where it is
missing or not permitted, they are killed one by one, and `deadlines.py` schedules a repeat.
Sources: cgroups(7), pidfd_send_signal(2), user_namespaces(7).
"""

from __future__ import annotations

import itertools
import os
import signal

from edgek import syscalls

CGROUP_ROOTS = ("/sys/fs/cgroup", "/sys/fs/cgroup/unified")
READ_BYTES_MAX = 16 * 1024  # of /proc/PID/cgroup (13 lines with version 1), or a command line
PODMAN = "libpod-"


def terminate(groups: tuple[str, ...], pids: tuple[tuple[int, int], ...]) -> int:
    """Sends SIGTERM to the main processes, or to all if none is known. Returns the count."""
    if pids:
        return sum(_signal(pid, signal.SIGTERM, born=born) for pid, born in pids)
    return sum(_signal(pid, signal.SIGTERM, groups=groups) for pid in find(groups))


def kill(groups: tuple[str, ...], pids: tuple[tuple[int, int], ...]) -> int:
    """Sends SIGKILL to all of the pod's processes and returns their number."""
    found = find(groups)
    for directory in {d for roots in found.values() for d in roots}:
        _kill_cgroup(directory)
    sent = sum(_signal(pid, signal.SIGKILL, groups=groups) for pid in found)
    return sent + sum(
        _signal(pid, signal.SIGKILL, born=born) for pid, born in pids if pid not in found
    )


def find(groups: tuple[str, ...]) -> dict[int, tuple[str, ...]]:
    """Maps each process in those groups to its cgroup v2 paths that only the pod uses."""
    found: dict[int, tuple[str, ...]] = {}
    if not groups:
        return found
    for name in os.listdir("/proc"):
        if name.isdigit():
            matched = _match(int(name), groups)
            if matched is not None:
                found[int(name)] = matched
    return found


def contains(groups: tuple[str, ...], pid: int) -> bool:
    return _match(pid, groups) is not None


def born_at(pid: int) -> int:
    """When that process started, in ticks since boot; 0: there is none, or it is a zombie."""
    fields = _stat(pid)
    return int(fields[19]) if fields and fields[0] not in ("Z", "X") else 0


def _match(pid: int, groups: tuple[str, ...]) -> tuple[str, ...] | None:
    """The matching cgroup v2 paths, () for a match by other means, or None for no match."""
    hit = False
    paths: list[str] = []
    for line in _read(f"/proc/{pid}/cgroup").splitlines():
        hierarchy, _, rest = line.partition(":")
        path = rest.partition(":")[2]
        for group in groups:
            root = _root(path, group)
            if root:
                hit = True
                if hierarchy == "0":
                    paths.append(root)
    if not (hit or _is_main_process(pid, groups)) or not born_at(pid):
        return None
    return tuple(paths)


def _root(path: str, group: str) -> str:
    """The part of `path` that is the pod's cgroup; "" if it is not in there."""
    if group.startswith("/"):
        return group if len(group) > 1 and f"{path}/".startswith(f"{group}/") else ""
    parts = path.split("/")
    for name in (group, f"{group}.scope"):  # a user manager adds the suffix
        if group and name in parts:
            return "/".join(parts[: parts.index(name) + 1])
    return ""


def _is_main_process(pid: int, groups: tuple[str, ...]) -> bool:
    """Whether it is the main process of one of those containers, a child of its conmon. Killing it
    makes the kernel kill the rest of its PID namespace."""
    ids = {g.removeprefix(PODMAN) for g in groups if g.startswith(PODMAN)}
    fields = _stat(pid) if ids else []
    if not fields or _read(f"/proc/{fields[1]}/comm") != "conmon\n":
        return False
    argv = _read(f"/proc/{fields[1]}/cmdline").split("\0")
    return any(flag == "-c" and value in ids for flag, value in itertools.pairwise(argv))


def _stat(pid: int) -> list[str]:
    """/proc/PID/stat from the state on: [state, parent, …, 19: start time]; [] for none."""
    fields = _read(f"/proc/{pid}/stat").rpartition(")")[2].split()
    return fields if len(fields) >= 20 else []


def _kill_cgroup(group: str) -> bool:
    for root in CGROUP_ROOTS:
        try:
            with open(f"{root}{group}/cgroup.kill", "w") as file:
                file.write("1")
            return True
        except OSError:  # an old kernel, hybrid cgroups or another user's cgroup
            continue
    return False


def _signal(pid: int, number: int, *, groups: tuple[str, ...] = (), born: int = 0) -> bool:
    """Signals the process if it is still the intended one, and returns whether it was."""
    try:
        fd = syscalls.pidfd_open(pid)
    except OSError:
        return False
    try:
        if born_at(pid) != born if born else _match(pid, groups) is None:
            return False
        syscalls.pidfd_send_signal(fd, number)
    except ProcessLookupError:
        return False
    except PermissionError:
        return True  # It cannot be signalled, but it exists and must be counted.
    finally:
        os.close(fd)
    return True


def _read(path: str) -> str:
    try:
        fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    except OSError:
        return ""
    try:
        return os.read(fd, READ_BYTES_MAX).decode(errors="replace")
    except OSError:  # it ended meanwhile
        return ""
    finally:
        os.close(fd)
