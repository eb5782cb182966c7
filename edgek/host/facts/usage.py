"""Reads the CPU and memory use of this host and its containers on request.

Memory is the working set, as in Kubernetes: the cgroup's charge minus inactive file pages. Without
the memory controller (hybrid cgroup v1), it is the sum of the processes' anonymous and shared
memory. Without a user manager, Podman 4.3 gives containers no cgroups, so CPU time is summed over
processes too.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping
from pathlib import Path

from edgek.util.classes import field, frozen

COMMAND_BYTES_MAX = 1024  # of a listed process
OWN_GROUP = "libpod-"  # in the path of a cgroup that Podman made for one container
CGROUP_MOUNTS = ("sys/fs/cgroup", "sys/fs/cgroup/unified")  # pure v2, hybrid


@frozen
class Sample:
    """`cpu_s`: processor seconds since its beginning. `exact`: its memory was told as a whole."""

    cpu_s: float
    memory: int  # bytes
    exact: bool = True
    processes: int = 0


@frozen
class Use:
    cpu: float  # processors in use, 0.5 is half of one
    memory: int
    exact: bool = True


@frozen(kw_only=True)
class Measured:
    """One look at a whole node."""

    at: float  # wall seconds
    window_s: float  # over which `cpu` was measured
    node: Use
    pods: Mapping[str, Mapping[str, Use]] = field(factory=dict)  # uid -> container name -> use


def between(first: Sample, second: Sample, window_s: float) -> Use:
    cpu = max(0.0, second.cpu_s - first.cpu_s) / window_s if window_s > 0 else 0.0
    return Use(cpu, second.memory, second.exact)


def read_host(root: Path = Path("/")) -> Sample:
    ticks = [int(n) for n in read_text(root / "proc/stat").partition("\n")[0].split()[1:9]]
    idle = sum(ticks[3:5])
    memory = memory_info(root)
    used = memory.get("MemTotal", 0) - memory.get("MemAvailable", 0)
    return Sample((sum(ticks) - idle) / os.sysconf("SC_CLK_TCK"), max(0, used))


def memory_info(root: Path) -> dict[str, int]:
    """Return the figures of /proc/meminfo in bytes."""
    return {name: _kilobytes(value) for name, value in _lines(root / "proc/meminfo") if value}


def read_container(pid: int, root: Path = Path("/")) -> Sample | None:
    """The container whose first process this is; None when it has gone."""
    if (group := own_cgroup(pid, root)) is None:
        return _read_tree(pid, root)
    cpu = dict(line.split() for line in read_text(group / "cpu.stat").splitlines())
    cpu_s = int(cpu.get("usage_usec", 0)) / 1e6
    pids, held = tuple(_processes(group)), working_set(group)
    if held is None:
        return Sample(cpu_s, sum(_own_bytes(p, root) for p in pids), False, len(pids))
    return Sample(cpu_s, held, processes=len(pids))


def list_processes(pid: int, root: Path = Path("/")) -> list[dict[str, object]]:
    """Describe each process of the container whose first process this is, with the host's IDs."""
    group = own_cgroup(pid, root)
    processes: list[dict[str, object]] = []
    for member in sorted(_processes(group) if group else _descendants(pid, root)):
        folder = root / "proc" / str(member)
        status = dict(_lines(folder / "status"))
        command = read_text(folder / "cmdline")[:COMMAND_BYTES_MAX].replace("\0", " ").strip()
        if status:  # Otherwise it has just ended.
            process = {
                "pid": member,
                "parent": int(status["PPid"]),
                "uid": int(status["Uid"].split()[1]),
                "cpuSeconds": _cpu_s(member, root),
                "command": command or f"[{status['Name']}]",
            }
            processes.append(process)
    return processes


def _read_tree(pid: int, root: Path) -> Sample | None:
    """A container without a cgroup of its own: the first process and all that descend from it.
    Whom it has outlived is left to it by the kernel, and what those used is counted there."""
    pids = tuple(_descendants(pid, root))
    if not pids:
        return None
    cpu_s = sum(_cpu_s(p, root) for p in pids)
    return Sample(cpu_s, sum(_own_bytes(p, root) for p in pids), False, len(pids))


def _descendants(pid: int, root: Path) -> Iterator[int]:
    waiting = [pid]  # no recursion: a chain of processes can be longer than Python's stack
    while waiting:
        pid = waiting.pop()
        tasks = root / "proc" / str(pid) / "task"
        try:
            names = os.listdir(tasks)
        except OSError:
            continue  # it has ended
        yield pid
        for name in names:
            waiting += map(int, read_text(tasks / name / "children").split())


def _cpu_s(pid: int, root: Path) -> float:
    """Of the process and of its children that have ended."""
    fields = read_text(root / "proc" / str(pid) / "stat").rpartition(")")[2].split()
    return sum(map(int, fields[11:15])) / os.sysconf("SC_CLK_TCK")


def working_set(group: Path) -> int | None:
    """Bytes; None for a cgroup that does not tell."""
    if (charged := read_number(group / "memory.current")) is None:
        return None
    stat = dict(line.split() for line in read_text(group / "memory.stat").splitlines())
    return max(0, charged - int(stat.get("inactive_file", 0)))


def own_cgroup(pid: int, root: Path) -> Path | None:
    """The directory of a container's own cgroup in the unified hierarchy, if it has one."""
    lines = read_text(root / "proc" / str(pid) / "cgroup").splitlines()
    own = next((line[3:] for line in lines if line.startswith("0::")), None)
    if own is None or OWN_GROUP not in own:
        return None
    places = (root / mount / own.lstrip("/") for mount in CGROUP_MOUNTS)
    return next((place for place in places if (place / "cgroup.procs").exists()), None)


def _processes(group: Path) -> Iterator[int]:
    for folder, _, _ in os.walk(group):
        yield from (int(pid) for pid in read_text(Path(folder, "cgroup.procs")).split())


def _own_bytes(pid: int, root: Path) -> int:
    said = dict(_lines(root / "proc" / str(pid) / "status"))
    return _kilobytes(said.get("RssAnon")) + _kilobytes(said.get("RssShmem"))


def _lines(path: Path) -> Iterator[tuple[str, str]]:
    """ "Name:  value" """
    for line in read_text(path).splitlines():
        name, _, value = line.partition(":")
        yield name, value.strip()


def _kilobytes(text: str | None) -> int:
    """ "12 kB" in bytes."""
    return int(text.split()[0]) * 1024 if text else 0


def read_number(path: Path) -> int | None:
    text = read_text(path)
    return int(text) if text.isdigit() else None


def read_text(path: Path) -> str:
    try:
        return path.read_text(errors="replace").strip()
    except OSError:
        return ""
