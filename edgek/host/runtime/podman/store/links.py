"""Restores the two small files with which the overlay driver stacks a layer.

`link` has the layer's short name, and `lower` the short names of the layers below it. Podman syncs
neither. If one is empty, no container starts on the layer, and Podman 5 lists no image at all.
"""

from __future__ import annotations

import base64
import os
from pathlib import Path

from edgek.host.runtime.podman.store.layers import is_folder
from edgek.host.runtime.podman.store.records import Records, chain
from edgek.util import atomic

_NAME_CHARS = 26


def restore(store: Records) -> set[str]:
    """Write the files that a power cut ruined. Return the layers that still lack one."""
    if store.driver != "overlay" or all(_is_right(store, *pair) for pair in _below(store).items()):
        return set()
    lacking = set()
    with store.locked():
        for id, below in _below(store).items():
            folder = store.layer_folder(id)
            if is_folder(folder) and not _is_right(store, id, below):
                _restore(store, id, below)
            if not is_folder(folder) or (below and not _text(folder / "lower")):
                lacking.add(id)
    return lacking


def _below(store: Records) -> dict[str, str]:
    """Map each layer to the one that it is stacked on, the lowest layers first."""
    layers = store.read_all("layers")
    for image in store.read("images").values():
        # A copy of the top layer with other owners is stacked on that layer.
        for id in layers.keys() & image.get("mapped-layers", ()):
            layers[id]["parent"] = image["layer"]
    ordered = sorted(layers, key=lambda id: len(chain(layers, id)))
    return {id: layers[id].get("parent", "") for id in ordered}


def _is_right(store: Records, id: str, below: str) -> bool:
    folder = store.layer_folder(id)
    if not (store.root / "overlay/l" / _text(folder / "link")).is_symlink():
        return False
    lower = _text(folder / "lower")
    return not below or (lower != "" and _lower(store, below) in (lower, ""))


def _lower(store: Records, below: str) -> str:
    """Return the file `lower` of a layer on this one, or "" if this one is not in the store."""
    link, lower = (_text(store.layer_folder(below) / name) for name in ("link", "lower"))
    return f"l/{link}:{lower}".removesuffix(":") if link else ""


def _restore(store: Records, id: str, below: str) -> None:
    folder = store.layer_folder(id)
    atomic.write(folder / "link", _short_name(store, id).encode(), mode=0o644)
    if lower := below and _lower(store, below):
        atomic.write(folder / "lower", lower.encode(), mode=0o644)


def _short_name(store: Records, id: str) -> str:
    links, target = store.root / "overlay/l", f"../{id}/diff"
    links.mkdir(exist_ok=True)  # Podman deletes all of it with a layer whose `link` is empty.
    for link in links.iterdir():
        if link.is_symlink() and os.readlink(link) == target:
            return link.name
    new = base64.b32encode(os.urandom(_NAME_CHARS)).decode()[:_NAME_CHARS]
    name = _text(store.layer_folder(id) / "link") or new
    (links / name).symlink_to(target)
    return name


def _text(path: Path) -> str:
    try:
        return path.read_text(errors="replace").strip("\0")
    except FileNotFoundError:
        return ""
