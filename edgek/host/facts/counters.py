"""Reads the kernel's counters of a container, under the names that cAdvisor gives them.

A counter that the host does not keep, because it lacks the cgroup controller, is left out.

Sources: the kernel's cgroup-v2.rst, and cAdvisor's docs/storage/prometheus.md.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from pathlib import Path

from edgek.host.facts.usage import own_cgroup, read_container, read_text

Reading = tuple[str, Mapping[str, str], float]  # the metric's name, further labels, and the value

# File -> its key, or "" for a file with one number -> metric. Times are in microseconds.
_CGROUP = {
    "cpu.stat": {
        "user_usec": "container_cpu_user_seconds_total",
        "system_usec": "container_cpu_system_seconds_total",
        "nr_periods": "container_cpu_cfs_periods_total",
        "nr_throttled": "container_cpu_cfs_throttled_periods_total",
        "throttled_usec": "container_cpu_cfs_throttled_seconds_total",
    },
    "memory.current": {"": "container_memory_usage_bytes"},
    "memory.stat": {"anon": "container_memory_rss", "file": "container_memory_cache"},
    "memory.swap.current": {"": "container_memory_swap"},
    "memory.events": {"oom_kill": "container_oom_events_total"},
}
_DISK = {
    "rbytes": "container_fs_reads_bytes_total",
    "wbytes": "container_fs_writes_bytes_total",
    "rios": "container_fs_reads_total",
    "wios": "container_fs_writes_total",
}
_NETWORK = ("bytes", "packets", "errors", "packets_dropped")  # The first columns of each direction.


def of_container(pid: int, root: Path = Path("/")) -> Iterator[Reading]:
    """Yields nothing if the container, whose first process this is, has ended."""
    if (sample := read_container(pid, root)) is None:
        return
    yield "container_cpu_usage_seconds_total", {"cpu": "total"}, sample.cpu_s
    yield "container_memory_working_set_bytes", {}, sample.memory
    yield "container_processes", {}, sample.processes
    if (group := own_cgroup(pid, root)) is None:
        return
    for file, names in _CGROUP.items():
        for line in read_text(group / file).splitlines():
            key, _, number = line.rpartition(" ")
            if key in names:
                yield names[key], {}, int(number) / 1e6 if key.endswith("_usec") else int(number)
    for line in read_text(group / "io.stat").splitlines():
        device, *pairs = line.split()
        labels = {"device": f"/dev/{(root / 'sys/dev/block' / device).resolve().name}"}
        for key, _, number in (pair.partition("=") for pair in pairs):
            if key in _DISK:
                yield _DISK[key], labels, int(number)


def of_network(pid: int, root: Path = Path("/")) -> Iterator[Reading]:
    """The interfaces in the network namespace of a process, except the loopback."""
    for line in read_text(root / "proc" / str(pid) / "net/dev").split("\n")[2:]:
        name, _, numbers = line.strip().rpartition(":")
        if name != "lo":
            columns = numbers.split()
            for direction, values in (("receive", columns), ("transmit", columns[8:])):
                for what, value in zip(_NETWORK, values, strict=False):
                    metric = f"container_network_{direction}_{what}_total"
                    yield metric, {"interface": name}, int(value)
