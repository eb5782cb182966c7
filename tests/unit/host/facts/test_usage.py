"""What a host and its containers use, from the kernel's files."""

from __future__ import annotations

import sys

from edgek.host.facts.usage import Sample, Use, between, read_container, read_host
from tests.unit.host.files import group, write

__all__ = ["group"]

MIB = 1 << 20


def test_a_container_by_its_cgroup(tmp_path, group):
    stat = f"anon 1\ninactive_file {10 * MIB}\n"
    write(group, **{"memory.current": f"{30 * MIB}\n", "memory.stat": stat})
    assert read_container(7, tmp_path) == Sample(2.5, 20 * MIB, processes=1)


def test_without_a_memory_controller_its_processes_are_summed_up(tmp_path, group):
    write(group / "inner", **{"cgroup.procs": "8\n9\n"})
    for pid in (7, 8):
        status = "Name: x\nRssAnon:\t1024 kB\nRssFile:\t9999 kB\nRssShmem:\t1024 kB\n"
        write(tmp_path, **{f"proc__{pid}__status": status})
    assert read_container(7, tmp_path) == Sample(2.5, 4 * MIB, exact=False, processes=3)


def test_without_a_cgroup_of_its_own_its_processes_are_followed(tmp_path):
    write(tmp_path, proc__7__cgroup="0::/everybody\n")
    write(tmp_path / "sys/fs/cgroup/everybody", **{"cgroup.procs": "1\n7\n8\n"})
    for pid, child in ((7, "8"), (8, "")):
        write(
            tmp_path,
            **{
                f"proc__{pid}__status": "RssAnon:\t1024 kB\n",
                f"proc__{pid}__stat": f"{pid} (a b) S 1 1 1 0 -1 0 0 0 0 0 10 20 30 40 20 0\n",
                f"proc__{pid}__task__{pid}__children": child,
            },
        )
    assert read_container(7, tmp_path) == Sample(2.0, 2 * MIB, exact=False, processes=2)


def test_a_chain_longer_than_pythons_stack_is_followed(tmp_path):
    write(tmp_path, proc__1__cgroup="0::/everybody\n")
    write(tmp_path / "sys/fs/cgroup/everybody", **{"cgroup.procs": "1\n"})
    last = sys.getrecursionlimit() + 100
    for pid in range(1, last + 1):
        child = str(pid + 1) if pid < last else ""
        write(tmp_path, **{f"proc__{pid}__task__{pid}__children": child})
        write(tmp_path, **{f"proc__{pid}__stat": f"{pid} (a) S" + " 0" * 20})
    found = read_container(1, tmp_path)
    assert found is not None
    assert found.processes == last


def test_a_container_that_has_gone(tmp_path):
    assert read_container(7, tmp_path) is None


def test_a_host(tmp_path):
    write(
        tmp_path,
        proc__stat="cpu  100 0 100 900 100 0 0 0 0 0\ncpu0 1 1 1 1\n",
        proc__meminfo="MemTotal:  2048 kB\nMemFree: 1 kB\nMemAvailable: 1024 kB\n",
    )
    assert read_host(tmp_path) == Sample(2.0, MIB)


def test_use_is_what_came_between_two_looks():
    assert between(Sample(1.0, 5), Sample(2.0, 7), 2.0) == Use(0.5, 7)
    assert between(Sample(3.0, 5), Sample(2.0, 7), 2.0).cpu == 0.0, "its cgroup was made anew"
