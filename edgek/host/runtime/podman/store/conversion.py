"""A program that converts this user's store from vfs to overlay, one step for each run.

Podman copies the images into a second store. A layer's id depends only on its content, so that
store's layers fit the records of the old images, which keep their ids, names and digests.

Podman's database names the driver and overrules storage.conf. Its removal is therefore the one step
that changes the store's driver. Until then the old store is whole, and a new attempt starts over.
"""

from __future__ import annotations

import gzip
import os
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

from edgek.errors import RuntimeFailed
from edgek.host.runtime.podman.store import check, volumes
from edgek.host.runtime.podman.store.records import CONVERSION, KINDS, Record, Records, chain
from edgek.util import atomic
from edgek.util.humanize import binary_size

SPARE_BYTES = 256 << 20  # for the agent and the pods, which run during the copy
_DATABASES = ("db.sql", "libpod/bolt_state.db")


def begin(old: Records, new: Records) -> None:
    """Discard an earlier attempt, and check that the copy has room."""
    has_begun = new.root.exists()
    if not has_begun and Records(old.root, "overlay").read("images"):
        raise RuntimeFailed(f"{old.root} has images of overlay too. Move overlay* out of it.")
    _delete(*_folders(old.root, "overlay"), new.root)
    layers, images = old.read("layers"), old.read("images").values()
    chains = [chain(layers, image.get("layer", "")) for image in images]
    sizes = {id: _size(old, layers[id]) for id in set().union(*chains)}
    # Podman holds the archives of one image while it unpacks them.
    largest = max((sum(sizes[id] for id in ids) for ids in chains), default=0)
    needed, free = sum(sizes.values()) + largest + SPARE_BYTES, shutil.disk_usage(old.root).free
    if needed > free:
        raise RuntimeFailed(
            f"The conversion needs {binary_size(needed)} in {old.root}, and {binary_size(free)} "
            "are free. `edgek image rm NAME` frees several times an image's size."
        )
    (new.root / "tmp").mkdir(parents=True)


def _size(store: Records, layer: Record) -> int:
    """Estimate a layer's size on the disk, where each file takes up to one more block."""
    with gzip.open(store.tar_split(layer["id"])) as lines:
        files = sum(1 for _ in lines) // 2
    return int(layer.get("diff-size", 0)) + files * 4096


def copy(old: Records, new: Records, mount_program: str = "") -> None:
    """Copy each image whose layers the new store lacks."""
    options = f":overlay.mount_program={mount_program}" if mount_program else ""
    target = f"containers-storage:[overlay@{new.root}+{new.root}/run{options}]"
    for id, image in old.read("images").items():
        if _is_copied(image, new):
            continue
        name = (image.get("names") or [id[:12]])[0]
        try:
            push = ("push", "--quiet", "--remove-signatures", id, f"{target}localhost/copy:{id}")
            _podman(*push, TMPDIR=str(new.root / "tmp"))
        except RuntimeFailed as error:
            if id in old.read("images"):  # Otherwise the agent has removed it meanwhile.
                raise RuntimeFailed(
                    f"Podman could not copy {name}: {error.message}\n"
                    f"If you can do without it, run: edgek image rm {name}"
                ) from None


def _is_copied(image: Record, new: Records) -> bool:
    return "layer" not in image or image["layer"] in new.read("layers")


def switch(old: Records, new: Records) -> None:
    """Put the new layers into the store, and forget its containers. Podman must not be running."""
    images, before = old.read("images"), old.read("layers")
    if absent := [id[:12] for id, image in images.items() if not _is_copied(image, new)]:
        raise RuntimeFailed(f"The copy lacks the layers of the images {', '.join(absent)}.")
    final = Records(old.root, "overlay")
    if layers := new.read("layers"):
        # By the old records' digests of compressed layers, a pull knows what it need not download.
        new.write("layers", [before.get(id, layer) for id, layer in layers.items()])
        for layer in new.read("layers").values():
            check.mark_intact(new, layer)  # Podman has verified it, and the sync follows.
        new.folder("layers").rename(final.folder("layers"))
        (new.root / "overlay").rename(old.root / "overlay")
    shutil.copytree(old.folder("images"), final.folder("images"))
    final.write("images", [image | {"mapped-layers": []} for image in images.values()])
    for volume in list(old.root.glob("volumes/*")):
        volumes.set_aside(old.root, volume)
    atomic.sync_file_system(old.root)
    for name in _DATABASES:
        (old.root / name).unlink(missing_ok=True)
    atomic.sync_file_system(old.root)


def finish(old: Records, new: Records) -> None:
    """Delete the files of vfs. Podman must be using overlay."""
    _delete(*_folders(old.root, "vfs"))
    _delete(new.root)


def discard(old: Records, new: Records) -> None:
    """Give back the room of a copy that failed. Podman must be using vfs."""
    _delete(new.root)


def _folders(root: Path, driver: str) -> list[Path]:
    return [root / driver, *map(Records(root, driver).folder, KINDS)]


def _delete(*folders: Path) -> None:
    # The overlay driver leaves its folder mounted on itself in Podman's namespace.
    script = 'for each; do umount -lq "$each/overlay" "$each"; rm -rf -- "$each" || exit; done'
    _podman("unshare", "sh", "-c", script, "sh", *map(str, folders))


def _podman(*argv: str, **env: str) -> None:
    done = subprocess.run(["podman", *argv], capture_output=True, text=True, env=os.environ | env)
    if done.returncode != 0:
        raise RuntimeFailed(done.stderr.strip().rpartition("\n")[2])


def main(step: str, root: str, *more: str) -> None:
    steps: list[Callable[..., None]] = [begin, copy, switch, finish, discard]
    (chosen,) = (each for each in steps if each.__name__ == step)
    try:
        chosen(Records(Path(root), "vfs"), Records(Path(root, CONVERSION), "overlay"), *more)
    except (RuntimeFailed, OSError, ValueError) as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main(*sys.argv[1:])
