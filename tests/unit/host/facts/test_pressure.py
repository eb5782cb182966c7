"""What is left of memory and processes, and when it is too little."""

from __future__ import annotations

from pathlib import Path

from edgek.host.facts.pressure import (
    EVICT_S,
    RELIEF_S,
    REPORT_S,
    UNKNOWN,
    Left,
    NodePressure,
    read_left,
)


def write(root: Path, **files: str) -> None:
    for name, text in files.items():
        path = root / name.replace("__", "/")
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)


def test_a_dip_is_neither_reported_nor_relieved():
    strain = NodePressure().then(95, 100, 0.0).then(95, 100, 1.5)
    for now in range(2, 200):
        strain = strain.then(140 if now % 9 else 95, 100, now)
        assert not strain.short
        assert not strain.is_lasting(now)


def test_short_until_there_has_been_room_for_a_while():
    strain = NodePressure().then(99, 100, 0.0).then(99, 100, REPORT_S)
    assert strain.short
    assert not strain.is_lasting(REPORT_S)
    assert strain.then(99, 100, EVICT_S).is_lasting(EVICT_S)
    strain = strain.then(100, 100, 100.0)
    assert not strain.is_lasting(100.0)
    assert strain.then(900, 100, 99.9 + RELIEF_S).short
    again = strain.then(10, 100, 101.0)
    assert again.short
    assert not again.is_lasting(101.0), "the wait begins anew"
    assert not strain.then(900, 100, 100.0 + RELIEF_S).short


def test_the_least_of_machine_and_cgroups_is_left(tmp_path):
    write(
        tmp_path,
        proc__meminfo="MemTotal: 2048 kB\nMemAvailable: 1024 kB\nSwapFree: 8 kB\n",
        proc__loadavg="0.1 0.1 0.1 2/300 77\n",
        proc__sys__kernel__pid_max="4000\n",
    )
    assert read_left(tmp_path, 1000) == Left(1 << 20, 3700, 1 << 20, 300, 8192)
    group = tmp_path / "sys/fs/cgroup/user.slice/user-1000.slice"
    limits = {"memory.max": "900000\n", "memory.current": "400000\n"}
    write(group, **limits, **{"pids.max": "700\n", "pids.current": "100\n"})
    assert read_left(tmp_path, 1000) == Left(500_000, 600, 400_000, 100, 8192)
    write(group, **{"memory.stat": "anon 7\ninactive_file 300000\n"})
    assert read_left(tmp_path, 1000).memory == 800_000, "files in the cache are given back at once"
    write(group, **{"memory.max": "max\n", "pids.max": "max\n"})
    assert read_left(tmp_path, 1000) == Left(1 << 20, 3700, 1 << 20, 300, 8192)


def test_a_host_that_says_nothing_has_enough(tmp_path):
    assert read_left(tmp_path, 1000) == Left(UNKNOWN, UNKNOWN)
    assert read_left().memory < UNKNOWN, "this very machine says something"
