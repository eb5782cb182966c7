"""Measures what a host uses, without asking edgek or Podman."""

from __future__ import annotations

import os
import struct
import subprocess
from pathlib import Path
from typing import NamedTuple

LOCK_GROUPS, LOCKS_PER_GROUP = 64, 32  # Podman has 2,048 locks by default.
HEADER_BYTES, BITMAP_BYTES = 16, 8  # with padding, and without the mutexes


class Usage(NamedTuple):
    disk_bytes: int  # in the state directory and on the data disk
    memory_bytes: int  # resident in the agent
    descriptors: int
    podman_locks: int


def measure(agent_pid: int, folders: list[Path]) -> Usage:
    process = Path(f"/proc/{agent_pid}")
    resident_pages = int((process / "statm").read_text().split()[1])
    (locks,) = (process / "root/dev/shm").glob("libpod_rootless_lock_*")
    return Usage(
        memory_bytes=resident_pages * os.sysconf("SC_PAGE_SIZE"),
        descriptors=len(os.listdir(process / "fd")),
        podman_locks=_allocated_locks(locks.read_bytes()),
        disk_bytes=_disk_bytes(folders),
    )


def _disk_bytes(folders: list[Path]) -> int:
    # du fails if a file vanishes meanwhile, but still prints the total.
    listed = subprocess.run(["du", "-sxcB1", *folders], capture_output=True, text=True).stdout
    return int(listed.splitlines()[-1].split()[0])


def _allocated_locks(segment: bytes) -> int:
    """Count the locks in Podman's shared memory. `podman info` of version 4.3 does not tell.

    A header with one mutex is followed by groups, each a bitmap and its mutexes.
    Source: libpod/lock/shm/shm_lock.h.
    """
    all_mutexes = len(segment) - HEADER_BYTES - LOCK_GROUPS * BITMAP_BYTES
    mutex, rest = divmod(all_mutexes, 1 + LOCK_GROUPS * LOCKS_PER_GROUP)
    if rest:
        raise ValueError(f"Podman's locks have an unknown layout of {len(segment)} bytes")
    groups = range(HEADER_BYTES + mutex, len(segment), BITMAP_BYTES + LOCKS_PER_GROUP * mutex)
    return sum(struct.unpack_from("I", segment, start)[0].bit_count() for start in groups)
