"""Keeps the files of damaged images that leave the store and may have no other copy.

They are deleted only when the same image is back and intact. Without room for them, the image stays
in the store.
"""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Collection
from pathlib import Path

from edgek.host.runtime.podman.store.layers import is_folder
from edgek.host.runtime.podman.store.records import Records, chain
from edgek.util import atomic

FOLDER = "edgek-damaged-images"  # in the store, with a folder for each image's id


def keep(store: Records, images: Collection[str]) -> None:
    """Copy the configuration and layers of these images. Raises OSError."""
    layers, records = store.read_all("layers"), store.read("images")
    for id in records.keys() & images:
        kept = store.root / FOLDER / id
        kept.mkdir(mode=0o700, parents=True, exist_ok=True)
        (kept / "names").write_text("".join(f"{name}\n" for name in records[id].get("names", ())))
        sources = {"image": store.folder("images") / id}
        for number, layer in enumerate(reversed(chain(layers, records[id].get("layer", ""))), 1):
            sources[f"layer-{number}"] = store.layer_files(layer)
        for name, source in sources.items():
            if is_folder(source) and not is_folder(kept / name):
                _copy(source, kept / name)
    atomic.sync_file_system(store.root)


def _copy(source: Path, target: Path) -> None:
    """Copy a folder whole or not at all. Hard links fail where overlay has a mount of its own."""
    draft = target.with_name("draft")
    shutil.rmtree(draft, ignore_errors=True)
    for method in ("--link", "--reflink=auto"):
        argv = ["cp", "-aT", method, str(source), str(draft)]
        copied = subprocess.run(argv, capture_output=True, errors="replace", check=False)
        if copied.returncode == 0:
            atomic.sync_file_system(draft)
            draft.rename(target)
            return
        shutil.rmtree(draft, ignore_errors=True)
    cause = copied.stderr.strip().rpartition(": ")[2]
    raise OSError(
        f"keep a damaged image's files in {target.parent}: {cause}. Free space there, or give "
        "the image up with `edgek image rm NAME`"
    )
