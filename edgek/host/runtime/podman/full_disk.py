"""Keeps Podman on the kernel's overlay file system when a host boots with a full disk.

Once after each boot, Podman tries an overlay mount in its storage. If there is no room for that, it
switches the storage to fuse-overlayfs for good, which is slower and needs /dev/fuse. Without that
program it fails until the next boot. So on a full disk it gets the results of its earlier trials.
Source: drivers/overlay/overlay.go of containers/storage, 1.43 to 1.57.

This runs before Podman's service starts: in `service.py`, or as a program under systemd.
"""

from __future__ import annotations

import os
import tomllib
from collections.abc import Sequence
from contextlib import suppress
from itertools import pairwise
from pathlib import Path

FREE_BYTES_MIN, FREE_FILES_MIN = 16 << 20, 100  # The trials need much less, but others write too.
_RESULTS = ("overlay-true", "metacopy()-false")  # A rootless mount never has metacopy.


def skip_trials(flags: Sequence[str] = ()) -> None:
    """`flags` are Podman's. Whatever fails here is left for Podman to report."""
    with suppress(OSError, ValueError, KeyError):
        storage, state = (Path(each, "overlay") for each in _directories(flags))
        disk = os.statvfs(storage)
        has_files = disk.f_favail >= min(FREE_FILES_MIN, disk.f_files)  # Btrfs counts none.
        if has_files and disk.f_bavail * disk.f_frsize >= FREE_BYTES_MIN:
            return
        if (storage / ".has-mount-program").read_text() == "false":
            state.parent.mkdir(0o700, parents=True, exist_ok=True)
            state.mkdir(0o700, exist_ok=True)
            for name in _RESULTS:
                (state / name).touch()


def _directories(flags: Sequence[str]) -> tuple[str, str]:
    """Return the graph root and the run root of this user's Podman: containers-storage.conf(5)."""
    home, stated = Path(os.environ["HOME"]), dict[str, str]()
    with suppress(FileNotFoundError):
        conf = home / ".config/containers/storage.conf"
        stated = tomllib.loads(conf.read_text()).get("storage", {})
    given = dict(pairwise(word for flag in flags for word in flag.split("=", 1)))
    return (
        given.get("--root") or stated.get("graphroot") or f"{home}/.local/share/containers/storage",
        given.get("--runroot")
        or stated.get("runroot")
        or f"{os.environ['XDG_RUNTIME_DIR']}/containers",
    )


if __name__ == "__main__":
    skip_trials()
