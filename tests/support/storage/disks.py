"""Disks for tests: small ones to fill, and ones whose power can be cut.

This file uses only the standard library, because scripts/cluster and scripts/rig import it.
"""

from __future__ import annotations

import fcntl
import os
import shutil
import struct
import subprocess
import time
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from tests.support import privileges

DISK_BYTES = 192 << 20  # storage of the containers, store and logs: 30 MB of it are used
HOST_DISK_BYTES = 64 << 30  # The file is sparse.
FREEZE_S = 5.0
EXT4_IOC_SHUTDOWN = 0x8004587D
EXT4_GOING_FLAGS_NOLOGFLUSH = 2  # Write neither the data nor the journal.


class DiskError(Exception):
    """A disk could not be made, mounted or shut down."""


def lacking() -> str:
    """Return why this machine cannot make a `Disk`, or nothing if it can."""
    if reason := privileges.lacking():
        return f"a loop device {reason}"
    for program in ("losetup", "mkfs.ext4"):
        if not shutil.which(program):
            return f"{program} is not installed"
    free = subprocess.run(["losetup", "--find"], capture_output=True, text=True).stdout.strip()
    return "" if Path(free).is_block_device() else "this machine has no free loop device"


@dataclass(frozen=True)
class Disk:
    """An ext4 file system in the sparse file `image`, mounted at `place` through a loop device."""

    place: Path
    image: Path

    def create(self, size: int = HOST_DISK_BYTES) -> None:
        """Make an empty file system and mount it."""
        self.image.parent.mkdir(parents=True, exist_ok=True)
        self.image.unlink(missing_ok=True)
        self.image.touch(mode=0o600)
        os.truncate(self.image, size)
        quickly = ("-E", "lazy_itable_init,lazy_journal_init", "-O", "sparse_super2,^resize_inode")
        _run("mkfs.ext4", "-q", "-m0", "-F", *quickly, self.image)
        self.mount()
        (self.place / "lost+found").rmdir()

    def mount(self) -> None:
        self.place.mkdir(parents=True, exist_ok=True)
        _run("mount", "-t", "ext4", "-o", "loop,noinit_itable", self.image, self.place)

    def is_mounted(self) -> bool:
        return self.place.is_mount() and self._is_on(self.place.stat().st_dev)

    def sync(self) -> None:
        """Write all to the disk, if it is mounted, so that a power cut loses none of it."""
        if self.is_mounted():
            _run("sync", "--file-system", self.place)

    def cut_power(self) -> None:
        """Lose all that was not synced. Every write fails from now until `power_on`."""
        descriptor = os.open(self.place, os.O_RDONLY | os.O_DIRECTORY)
        try:
            # On a plain folder, the call would shut down the machine's own file system.
            if not self._is_on(os.fstat(descriptor).st_dev):
                raise DiskError(f"{self.place} is not the file system in {self.image}")
            flags = struct.pack("I", EXT4_GOING_FLAGS_NOLOGFLUSH)
            fcntl.ioctl(descriptor, EXT4_IOC_SHUTDOWN, flags)
        finally:
            os.close(descriptor)

    def power_on(self) -> None:
        """Mount what the power cut left, which replays the journal as a boot does."""
        self._unmount()
        if _run("losetup", "--associated", self.image):
            # An open file keeps the old file system alive, and `mount` would return that one.
            copy = self.image.with_name(f"{self.image.name}.new")
            _run("cp", "--sparse=always", self.image, copy)
            copy.replace(self.image)
        self.mount()

    def remove(self) -> None:
        """Unmount the disk and delete it, if it exists."""
        if self.is_mounted():
            self.cut_power()  # This saves writing what is about to be deleted.
            self._unmount()
        self.image.unlink(missing_ok=True)

    def _unmount(self) -> None:
        if self.is_mounted():
            unmount(self.place)

    def _is_on(self, device: int) -> bool:
        """Return whether this device number is that of a loop device on `image`."""
        backing = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/loop/backing_file")
        return backing.exists() and backing.read_text() == f"{self.image.resolve()}\n"


def unmount(place: Path) -> None:
    """Unmount a folder, also in the mount namespaces that were made since it was mounted."""
    _run("umount", "--lazy", place)
    with suppress(OSError):
        place.rmdir()  # The kernel detaches a removed mount point everywhere.


def freeze(cgroup: Path) -> None:
    """Stop a host's processes, so that its disk can lose power before they are killed.

    Killing them first would unmount their overlays, which syncs the disk. If they ran on, they
    could tell other hosts of the failed writes. A process that hangs in the kernel is left so.
    """
    (cgroup / "cgroup.freeze").write_text("1")
    deadline = time.monotonic() + FREEZE_S
    while "frozen 1" not in (cgroup / "cgroup.events").read_text() and time.monotonic() < deadline:
        time.sleep(0.005)


def _run(*argv: str | Path) -> str:
    done = subprocess.run(argv, capture_output=True, text=True)
    if done.returncode != 0:
        raise DiskError(f"{' '.join(map(str, argv))} failed: {done.stderr.strip()}")
    return done.stdout


def mount_disk(place: Path, disk: Path) -> None:
    """A file with ext4 in it; where there are no loop devices, a tmpfs (kernel 6.6 or newer)."""
    place.mkdir(parents=True)
    with disk.open("wb") as image:
        image.truncate(DISK_BYTES)
    subprocess.run(["mkfs.ext4", "-q", "-m0", "-F", disk], check=True)
    if subprocess.run(["mount", "-o", "loop", disk, place], capture_output=True).returncode:
        size = f"size={DISK_BYTES},mode=755"
        subprocess.run(["mount", "-t", "tmpfs", "-o", size, "edgek-test", place], check=True)
