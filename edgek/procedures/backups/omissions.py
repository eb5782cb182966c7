"""Says what a backup lacks: volumes and images, places with data, and the latest writes."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from edgek.api import parsed_texts
from edgek.api.document import Doc, Document
from edgek.host.runtime import image_names
from edgek.procedures.backups import archive


def volume_name(item: Document) -> str:
    """Name a volume by the claim that it has or had."""
    return f"{item['namespace']}/{item['claim']}" if item["claim"] else str(item["name"])


def lacks(found: archive.Backup, namespace: str | None) -> list[str]:
    """Return a sentence for each missing volume and image, or for those that a namespace uses."""
    missing = found.missing
    if namespace:
        inside = [doc for doc in found.objects if doc["metadata"].get("namespace") == namespace]
        images = {name for image in _images(inside) for name in image_names.meanings(image)}
        missing = [problem for problem in missing if concerns(found, problem, namespace, images)]
    return [f"the backup lacks {problem}" for problem in missing]


def concerns(found: archive.Backup, problem: str, namespace: str, images: Collection[str]) -> bool:
    """Return whether what a backup lacks is a volume of the namespace or one of the images."""
    facts = found.missing_facts.get(problem)
    if facts is None:
        return parsed_texts.is_gap_of(problem, namespace, images)
    return facts.get("namespace") == namespace or facts.get("image") in images


def left_out(found: archive.Backup, namespace: str | None = None) -> list[Doc]:
    """Describe each place of which the backup has no consistent copy. They are derived from its
    objects, so a backup of any version tells them."""
    from edgek.api.saved_path import SavedPath
    from edgek.controllers.storage import places

    paths = [
        SavedPath(node=each["node"], path=each["path"], lacks=tuple(each.get("lacks", ())))
        for each in found.header.get("paths", ())
    ]
    saved = {item["name"] for item in found.volumes}
    return [
        {
            "namespace": place.namespace,
            "kind": place.kind,
            "name": place.name,
            "node": place.node,
            "volume": place.volume,
            "savedAsPath": as_path,
            "message": places.sentence(place, as_path),
        }
        for place, as_path in places.gaps(places.of_documents(found.objects), saved, paths)
        if namespace in (None, place.namespace)
    ]


def _images(value: object) -> Iterator[str]:
    if isinstance(value, dict):
        if isinstance(image := value.get("image"), str):
            yield image
        value = list(value.values())
    if isinstance(value, list):
        for child in value:
            yield from _images(child)


def gaps(found: archive.Backup) -> dict[str, str]:
    """Return a sentence for each volume, by its name, that was read from a replica."""
    return {
        item["name"]: (
            f"the volume {volume_name(item)} on node {item['node']} could not be read, so the "
            f"backup has its replica from node {replica['node']}, and lacks any writes from "
            f"{replica['time']} to {found.header['created']}"
        )
        for item in found.volumes
        if (replica := item.get("replica"))
    }
