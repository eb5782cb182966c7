"""Chooses the storage driver of the edgek user's Podman.

Unless it is told otherwise, rootless Podman 4.3 uses vfs, which copies the whole image for each
layer and each container. A store cannot change its driver, so the choice precedes the first start.

Source: containers-storage.conf(5), and types/options.go of containers/storage 1.43.
"""

from __future__ import annotations

import json
import os
import shutil
import tomllib
from functools import partial
from pathlib import Path

from edgek.host.install.system import TEST, USER, run
from edgek.host.runtime.podman.store.records import CONVERSION

CONF = ".config/containers/storage.conf"  # in the user's home
STORE = ".local/share/containers/storage"
CONVERT = "sudo edgek image convert"
VFS = (
    "Podman keeps this host's images with the driver vfs, so each layer and each container takes "
    "the space of a whole image. Converting them to overlay restarts this host's pods."
)
_SYSTEM_CONF = Path("/etc/containers/storage.conf")
# Podman refuses the kernel's overlay on these, even where a mount succeeds.
_UNSUITED = ("aufs", "ecryptfs", "fuse", "fuseblk", "nfs", "overlayfs", "zfs")
_TRIAL = """
trial=$(mktemp -d "$1/.overlay-trial.XXXXXX") && cd "$trial" || exit
trap 'chmod -R u+rwx "$trial"; rm -rf "$trial"' EXIT
mkdir lower upper work merged
unshare --map-root-user --mount \\
    mount -t overlay -o userxattr,lowerdir=lower,upperdir=upper,workdir=work overlay merged
"""
_REPLACE = """
mkdir -p "${1%/*}" && cat >"$1.new" && sync "$1.new" && mv "$1.new" "$1" && sync "${1%/*}"
"""
run_as_user = partial(run, user=USER, group=USER, extra_groups=[], cwd="/")


def configure(home: Path, *, runtime: Path | None = None, images: str = "") -> None:
    """Make a new store in this home use overlay, if that works there. Call it as root.

    An existing store and an administrator's settings are left alone. A host without systemd
    gives its `runtime` directory, and gets the store where every release looks for it there.
    `images` is an additional read-only image store."""
    if (home / CONF).exists() or any((home / STORE).glob("*-layers")) or _is_placed_by_system():
        return
    if text := overlay_settings(home, runtime, images):
        write(home, text)


def needs_conversion(home: Path) -> bool:
    """Return whether the store uses vfs, or its conversion was interrupted."""
    store = home / STORE
    uses_vfs = (store / "vfs-layers").exists() and not (store / "overlay-layers").exists()
    return uses_vfs or (store / CONVERSION).exists()


def write(home: Path, text: str) -> None:
    """Replace storage.conf durably, as the user, in whose home a link could lead anywhere."""
    run_as_user("sh", "-c", _REPLACE, "sh", home / CONF, input=text)


def overlay_settings(home: Path, runtime: Path | None = None, images: str = "") -> str:
    """Return a storage.conf for overlay, or "" if overlay cannot work in this home."""
    lines = ["[storage]", 'driver = "overlay"']
    if runtime:
        lines += [f'graphroot = "{home}/storage"', f'runroot = "{runtime}/storage"']
    if images:
        lines += ["[storage.options]", f"additionalimagestores = {json.dumps([images])}"]
    # An image's file whose owner is above the subordinate ids then belongs to the container's root.
    lines += ["[storage.options.overlay]", 'ignore_chown_errors = "true"']
    if not _kernel_mounts_overlay(home):
        program = shutil.which("fuse-overlayfs")
        if not program or not _succeeds(*TEST, "-w", "/dev/fuse"):
            return ""
        lines += [f"mount_program = {json.dumps(program)}"]
    return "\n".join(lines) + "\n"


def _kernel_mounts_overlay(place: Path) -> bool:
    kind = run("stat", "--file-system", "--format=%T", place).stdout.strip()
    if kind in _UNSUITED:
        return False
    if not _succeeds("unshare", "--map-root-user", "--mount", "true"):
        # Ubuntu's AppArmor gives user namespaces to Podman, but not to `unshare`.
        major, minor = os.uname().release.split("-")[0].split(".")[:2]
        return (int(major), int(minor)) >= (5, 13)
    return _succeeds("sh", "-c", _TRIAL, "sh", place)


def _succeeds(*argv: str | Path) -> bool:
    return run_as_user(*argv, check=False).returncode == 0


def _is_placed_by_system() -> bool:
    """Return whether the host's own file says where the stores of its users are."""
    try:
        return "rootless_storage_path" in tomllib.loads(_SYSTEM_CONF.read_text())["storage"]
    except OSError, ValueError, KeyError:
        return False
