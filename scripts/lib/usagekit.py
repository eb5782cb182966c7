"""What the processes of a test host use, as /proc and its cgroup tell it."""

from __future__ import annotations

import os
import time
from pathlib import Path

TICKS = os.sysconf("SC_CLK_TCK")


def cgroup_of(pid: int) -> Path:
    """The cgroup that holds all of this process's host."""
    name = Path(f"/proc/{pid}/cgroup").read_text().rpartition("::")[2].split("/")[1]
    hybrid = Path("/sys/fs/cgroup/unified")
    return (hybrid if hybrid.is_dir() else hybrid.parent) / name.strip()


def processes(cgroup: Path, *, of_pods: bool = False) -> dict[int, str]:
    """Command lines by pid: of conmon and the containers, or else of all other processes."""
    found = {}
    for pid in (p for f in cgroup.rglob("cgroup.procs") for p in f.read_text().split()):
        try:
            words = Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0")
            status = Path(f"/proc/{pid}/status").read_text()
        except OSError:
            continue
        nspid = next((line for line in status.splitlines() if line.startswith("NSpid")), "")
        if (len(nspid.split()) > 2 or words[0].endswith(b"conmon")) == of_pods:
            found[int(pid)] = b" ".join(words).decode(errors="replace").strip()
    return found


def cgroup_cpu_s(cgroup: Path) -> float:
    """It includes the processes that have ended."""
    return int((cgroup / "cpu.stat").read_text().split()[1]) / 1e6


def cpu_s(pid: int) -> float:
    try:
        return sum(map(int, _stat(pid)[11:13])) / TICKS
    except OSError:
        return 0.0


def memory_mb(pid: int, field: str = "Pss") -> float:
    try:
        for line in Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines():
            if line.startswith(f"{field}:"):
                return int(line.split()[1]) / 1024
    except OSError:
        pass
    return 0.0


def ready_s(run_dir: Path) -> float:
    """The time from the start of the agent's process until it said READY."""
    ready = run_dir / "agent.ready"
    age_s = time.clock_gettime(time.CLOCK_BOOTTIME) - int(_stat(int(ready.read_text()))[19]) / TICKS
    return ready.stat().st_mtime - (time.time() - age_s)


def _stat(pid: int) -> list[str]:
    return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
