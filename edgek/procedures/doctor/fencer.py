"""Checks that the fencer runs, and which of its unit's settings this host has denied."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from edgek.host.facts.findings import WARNING, Finding
from edgek.procedures.doctor.programs import run

UNIT = "edgek-fencer.service"


class Fencer(NamedTuple):
    runs: bool
    real_time: bool = False
    may_lock_memory: bool = False
    oom_protected: bool = False


def read() -> Fencer | None:
    """Return the state of the installed fencer, or None if it cannot be read."""
    ok, pid = run("systemctl", "show", "--value", "--property=MainPID", UNIT)
    if not ok or not pid.isdecimal():
        return None
    if pid == "0":
        return Fencer(runs=False)
    try:
        limits = Path("/proc", pid, "limits").read_text()
        return Fencer(
            runs=True,
            real_time=os.sched_getparam(int(pid)).sched_priority > 0,
            may_lock_memory=bool(re.search(r"Max locked memory +unlimited", limits)),
            oom_protected=int(Path("/proc", pid, "oom_score_adj").read_text()) < 0,
        )
    except OSError:  # It has just ended, or /proc hides other users' processes.
        return None


def check(fencer: Fencer | None) -> Iterator[Finding]:
    if fencer is not None and not fencer.runs:
        message = f"{UNIT} does not run, so pods with `onPartition: witness` cannot start here."
        fix = (f"sudo journalctl -u {UNIT} -n 20 --no-pager", "sudo edgek install")
        yield Finding("installation", WARNING, message, fix)


def notes(fencer: Fencer | None) -> list[str]:
    """Say what the fencer was denied. It is no finding, since no command here can change it."""
    if fencer is None or not fencer.runs:
        return []
    given = {
        "real-time priority": fencer.real_time,
        "locked memory": fencer.may_lock_memory,
        "protection from the out-of-memory killer": fencer.oom_protected,
    }
    denied = [name for name, is_given in given.items() if not is_given]
    if not denied:
        return []
    return [
        f"This host's kernel or container denies the fencer: {', '.join(denied)}. That matters "
        "only for pods with `onPartition: witness`. If this host is cut off while it is "
        "overloaded, such a pod may be killed late, and run beside its successor until then."
    ]
