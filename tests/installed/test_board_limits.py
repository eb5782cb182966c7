"""Each limit of `scripts/rig up --board` holds, for commands and for units, also after a boot.

A busy machine only makes the work slower, and no test asks for a least speed.
"""

from __future__ import annotations

import subprocess
import time
from pathlib import Path

import pytest

from tests.installed.harness import board
from tests.installed.harness.host import PATIENCE_S, Host
from tests.support.paths import ROOT
from tests.support.polling import until

pytestmark = pytest.mark.long

MIB = 1 << 20
SLACK = 1.1  # The kernel accounts for both rates in slices.
DATA_MIB = 60
# It takes so many MiB, and keeps them for so many seconds.
TAKE = "python3 -c 'import time; held = b\"x\" * ({} << 20); time.sleep({})'"
AS_A_UNIT = "systemd-run --quiet --wait --pipe -p ProtectProc=invisible"


@pytest.fixture(scope="module")
def host(boot) -> Host:
    host = boot("limited", board=True)
    host.cut_power_and_boot()
    return host


@pytest.fixture(params=["", AS_A_UNIT], ids=["command", "unit"])
def start(request) -> str:
    return request.param


def seconds_of(host: Host, script: str) -> float:
    began = time.monotonic()
    host.run(script)
    return time.monotonic() - began


def meminfo(host: Host, start: str) -> dict[str, int]:
    lines = host.run(f"{start} cat /proc/meminfo").splitlines()
    return {name.rstrip(":"): int(size) << 10 for name, size, _ in map(str.split, lines)}


def test_two_processes_share_half_a_core(host, start):
    spin = "python3 -c 'import os, time\nos.fork()\nwhile time.process_time() < 1: pass' | cat"
    stat = host.board.groups["cpu"] / "cpu.stat"
    before = board.counters(stat)["nr_throttled"]
    assert 2 / seconds_of(host, f"{start} {spin}") <= board.CORES * SLACK
    assert board.counters(stat)["nr_throttled"] > before  # So the load was not the only cause.


def test_more_than_a_gigabyte_is_killed(host, start):
    control = host.board.groups["memory"] / "memory.oom_control"
    before = board.counters(control)["oom_kill"]
    host.run(f"{start} {TAKE.format(800, 0)}")
    assert board.counters(control)["oom_kill"] == before
    assert host.attempt(f"{start} {TAKE.format(1100, 0)}").returncode != 0
    assert board.counters(control)["oom_kill"] > before


def test_meminfo_shows_the_limit_and_the_use(host, start):
    def available_mib() -> int:
        return meminfo(host, start)["MemAvailable"] // MIB

    shown = meminfo(host, start)
    assert (shown["MemTotal"], shown["SwapTotal"]) == (1024 * MIB, 0)
    until(lambda: available_mib() > 800, "most memory is available", PATIENCE_S)
    host.run(f"systemd-run --quiet --unit holder {TAKE.format(500, 3600)}")
    until(lambda: available_mib() < 524, "the use is shown", PATIENCE_S)
    host.run("systemctl stop holder")
    until(lambda: available_mib() > 800, "the memory is available again", PATIENCE_S)


@pytest.mark.parametrize(
    ("direction", "copy"),
    [
        ("Write", "if=/dev/zero of=/var/data conv=fsync"),
        ("Write", "if=/dev/zero of=/var/data oflag=direct"),
        ("Read", "if=/var/data of=/dev/null iflag=direct"),
    ],
)
def test_the_disk_carries_twenty_megabytes_a_second(host, start, direction, copy):
    def counted() -> int:
        lines = (host.board.groups["blkio"] / "blkio.throttle.io_service_bytes").read_text()
        return sum(int(line.split()[2]) for line in lines.splitlines() if direction in line)

    host.path("/var/data").write_bytes(bytes(DATA_MIB * MIB))
    host.sync()
    before = counted()
    seconds = seconds_of(host, f"{start} dd bs=1M count={DATA_MIB} {copy}")
    # The kernel may flush a part of a buffered file by itself, which is neither counted nor slowed.
    limited = counted() - before
    assert limited >= (DATA_MIB * MIB if "direct" in copy else 1)
    assert limited / seconds <= board.DISK_BYTES_PER_S * SLACK


def test_the_groups_are_below_the_callers_and_go_with_the_rig(boot):
    host = boot("removed", board=True)
    groups = host.board.groups
    assert {name: group.parent for name, group in groups.items()} == board.own_groups()
    assert all((group / "cgroup.procs").read_text() for group in groups.values())
    host.down()
    assert not any(map(Path.exists, groups.values()))


def test_a_machine_without_a_controller_is_refused(host):
    hide = 'umount --lazy "$(findmnt -no TARGET -T "$0")" && exec "$@"'
    up = [ROOT / "scripts/rig", "up", "--board", "--name", f"{host.name}-refused"]
    argv = ["unshare", "--mount", "sh", "-c", hide, host.board.groups["blkio"], *up]
    done = subprocess.run(argv, capture_output=True, text=True)
    assert done.returncode == 1
    assert "a board needs the cgroup controller blkio in version 1" in done.stderr
    assert not Host(f"{host.name}-refused").folder.exists()
