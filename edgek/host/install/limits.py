"""Raises the kernel's limits that a full host would reach. A higher value is left as it is.

The values suit 110 pods or a large volume. After `edgek uninstall`, they last until a reboot.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from edgek.host.install.record import InstallRecord
from edgek.util import atomic

FILE = Path("/etc/sysctl.d/30-edgek.conf")  # An administrator's files come later, and win.
WANTED = {
    "fs.inotify.max_user_instances": 1024,  # Each container's conmon takes one of the usual 128.
    "fs.inotify.max_user_watches": 1048576,  # A pass watches each file of its volume.
    "fs.pipe-user-pages-soft": 32768,  # Beyond it, new pipes hold 8 KiB instead of 64.
    "net.ipv4.neigh.default.gc_thresh2": 4096,  # All pods share the host's ARP table.
    "net.ipv4.neigh.default.gc_thresh3": 8192,
}


def raise_all(record: InstallRecord) -> None:
    """In a container the limits are read-only or absent, and they stay as they are."""
    file, lines = record.at(FILE), ""
    before = file.read_text() if file.exists() else ""
    for name, wanted in WANTED.items():
        setting, line = record.at(Path("/proc/sys", *name.split("."))), f"{name} = {wanted}\n"
        with suppress(OSError):
            now = int(setting.read_text())
            if 0 < now < wanted or (now == wanted and line in before):  # 0 means no limit.
                lines += line
    if lines != before:
        record.own(FILE)
        file.parent.mkdir(parents=True, exist_ok=True)  # A minimal system has none.
        atomic.write(file, lines.encode(), mode=0o644)
    for name, _, value in map(str.split, lines.splitlines()):
        with suppress(OSError):
            record.at(Path("/proc/sys", *name.split("."))).write_text(value)
