"""Lists the images from the store's records, for when Podman refuses to."""

from __future__ import annotations

from pathlib import Path

from edgek.host.runtime import image_names
from edgek.host.runtime.model import StoredImage
from edgek.host.runtime.podman.responses import epoch, repo_digests
from edgek.host.runtime.podman.store.records import Records, chain


def images(root: Path, driver: str) -> tuple[StoredImage, ...]:
    store = Records(root, driver)
    layers, found = store.read("layers"), []
    for id, image in store.read("images").items():
        names = tuple(image.get("names") or ())
        own = (layers.get(layer, {}) for layer in chain(layers, image.get("layer", "")))
        blobs = image.get("big-data-digests", {})
        manifests = {digest for key, digest in blobs.items() if key.startswith("manifest")}
        digests = {f"{image_names.repository(name)}@{each}" for name in names for each in manifests}
        history = image.get("names-history")
        listed = {"RepoDigests": sorted(digests), "History": history, "Digest": image.get("digest")}
        found.append(
            StoredImage(
                id=id,
                names=names,
                size=sum(layer.get("diff-size", 0) for layer in own),
                digests=repo_digests(listed),
                created=int(epoch(image.get("created"))),
            )
        )
    return tuple(found)
