"""Small disks for tests to fill."""

import subprocess
from pathlib import Path

DISK_BYTES = 192 << 20  # storage of the containers, store and logs: 30 MB of it are used


def mount_disk(place: Path, disk: Path) -> None:
    """A file with ext4 in it; where there are no loop devices, a tmpfs (kernel 6.6 or newer)."""
    place.mkdir(parents=True)
    with disk.open("wb") as image:
        image.truncate(DISK_BYTES)
    subprocess.run(["mkfs.ext4", "-q", "-m0", "-F", disk], check=True)
    if subprocess.run(["mount", "-o", "loop", disk, place], capture_output=True).returncode:
        size = f"size={DISK_BYTES},mode=755"
        subprocess.run(["mount", "-t", "tmpfs", "-o", size, "edgek-test", place], check=True)
