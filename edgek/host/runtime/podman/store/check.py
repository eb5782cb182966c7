"""A program that finds what a power cut ruined in the store, and removes it.

It runs as root of Podman's user namespace, which can read every layer. It reads each layer only
once: after the disk is synced, an intact layer gets an empty file that says so. Podman 4.3 has no
call that removes a layer without an image, and would build the next pull on it.
"""

from __future__ import annotations

import json
import os
import shutil
import sys
from collections.abc import Collection, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from edgek.host.runtime.podman.store import layers as layer_files
from edgek.host.runtime.podman.store import links, remains
from edgek.host.runtime.podman.store.records import Record, Records, chain
from edgek.util import atomic

INTACT = "edgek-intact-layers"


def find(store: Records, idle: bool) -> dict[str, Any]:
    """Return the damaged layers, images (with their names) and containers (with their images).

    Images that share a damaged layer have the same entry in `causes`. For each such layer,
    `bases` has the digests of the layers up to it, the lowest first.
    `idle` says that no image is being stored, so one without a manifest will never get it."""
    ruined = links.restore(store)
    before, images = store.read_all("layers"), store.read("images")
    ruined |= _ruined_layers(store, before, images)
    partial = {id for id, image in images.items() if idle and not _is_whole(image)}
    if not ruined and not partial:
        _drop_remains(store, before, images)
        return {"layers": [], "images": {}, "containers": {}, "causes": {}, "bases": {}}
    with store.locked():
        layers, images = store.read_all("layers"), store.read("images")
        containers = store.read_all("containers")
    # A layer that Podman removed during the check may have been stored again.
    ruined = {id for id in ruined if id in layers and layers[id] == before.get(id)}
    damaged = {id for id in layers if not ruined.isdisjoint(chain(layers, id))}
    names = {
        id: image.get("names") or []
        for id, image in images.items()
        if (id in partial and not _is_whole(image)) or image.get("layer") in damaged
    }
    users = {
        id: container["image"]
        for id, container in containers.items()
        if container["layer"] in damaged or container["image"] in names
    }
    causes = {id: id for id in names}
    for id in names:
        for layer in chain(layers, images[id].get("layer", "")):
            if layer in damaged:
                causes[id] = layer
    bases = {
        cause: [layers.get(id, {}).get("diff-digest") for id in reversed(chain(layers, cause))]
        for cause in damaged.intersection(causes.values())
    }
    return {
        "layers": sorted(damaged),
        "images": names,
        "containers": users,
        "causes": causes,
        "bases": bases,
    }


def _drop_remains(
    store: Records, layers: Mapping[str, Record], images: Mapping[str, Record]
) -> None:
    """Delete the kept files of each image that is in the store again, with every layer intact."""
    marks = store.folder("layers") / INTACT
    for kept in (store.root / remains.FOLDER).glob("*"):
        own = chain(layers, images.get(kept.name, {}).get("layer", ""))
        if own and all(id in layers and (marks / _mark(layers[id])).exists() for id in own):
            shutil.rmtree(kept, ignore_errors=True)


def _ruined_layers(
    store: Records, layers: Mapping[str, Record], images: Mapping[str, Record]
) -> set[str]:
    marks = store.folder("layers") / INTACT
    mapped = {id for image in images.values() for id in image.get("mapped-layers", ())}
    wanted = {
        _mark(layer): layer
        for id, layer in layers.items()
        if not layer.get("flags", {}).get("incomplete")  # Podman finishes or removes these.
        and id not in mapped  # It has the archive of another layer, but not its files.
        and not layer.get("uidmap")
        and (store.driver == "vfs" or "diff-digest" in layer)
    }
    known = set(os.listdir(marks)) if marks.is_dir() else set()
    for mark in known - wanted.keys():
        (marks / mark).unlink(missing_ok=True)
    if wanted.keys() - known:
        atomic.sync_file_system(store.root)
    ruined = set()
    for mark in wanted.keys() - known:
        layer = wanted[mark]
        # A layer that cannot be read, or whose mark finds no room, is checked again next time.
        with suppress(OSError):
            check = layer_files.is_damaged if "diff-digest" in layer else layer_files.is_short_copy
            if check(store, layer):
                ruined.add(layer["id"])
            else:
                mark_intact(store, layer)
    return ruined


def mark_intact(store: Records, layer: Record) -> None:
    marks = store.folder("layers") / INTACT
    marks.mkdir(exist_ok=True)
    (marks / _mark(layer)).touch()


def _mark(layer: Record) -> str:
    """Return the name of a layer's mark, which changes if the layer is stored again."""
    return f"{layer['id']}-{layer['created']}"


def _is_whole(image: Record) -> bool:
    """Podman lists an image first, and then writes its configuration, manifest and name."""
    return "manifest" in image.get("big-data-names", ()) or bool(image.get("names"))


def remove(store: Records, layers: Collection[str], images: Collection[str]) -> None:
    """Remove those of these images and layers that nothing else needs."""
    with store.locked():
        used = {container["image"] for container in store.read_all("containers").values()}
        if gone := set(images) - used:
            store.write("images", [i for id, i in store.read("images").items() if id not in gone])
        for id in gone:
            shutil.rmtree(store.folder("images") / id, ignore_errors=True)
        stored = store.read_all("layers")
        tops = [id for id in stored if id not in layers]
        for user in (*store.read("images").values(), *store.read_all("containers").values()):
            tops += [user.get("layer", ""), *user.get("mapped-layers", ())]
        gone = set(layers) - {id for top in tops for id in chain(stored, top)}
        # The files go first. If this is interrupted, the next check finds the layers damaged.
        for id in gone:
            _remove_files(store, id)
        if gone:
            store.write("layers", [la for id, la in store.read("layers").items() if id not in gone])


def _remove_files(store: Records, id: str) -> None:
    for mark in (store.folder("layers") / INTACT).glob(f"{id}-*"):
        mark.unlink()
    with suppress(OSError, ValueError):
        if store.driver == "overlay":
            (store.root / "overlay/l" / (store.layer_folder(id) / "link").read_text()).unlink()
    with suppress(FileNotFoundError):
        shutil.rmtree(store.layer_folder(id))
    store.tar_split(id).unlink(missing_ok=True)


def main() -> None:
    request = json.load(sys.stdin)
    store = Records(Path(request.pop("root")), request.pop("driver"))
    verb = request.pop("verb")
    try:
        if verb == "find":
            json.dump(find(store, **request), sys.stdout)
        elif verb == "keep":
            remains.keep(store, **request)
            json.dump({}, sys.stdout)
        else:
            remove(store, **request)
            json.dump({}, sys.stdout)
    except (OSError, ValueError) as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main()
