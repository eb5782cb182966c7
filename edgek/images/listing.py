"""What `edgek image ls` and `edgek image rm` do beyond this host."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Sequence
from typing import Any

from edgek.api.core import Node, Secret
from edgek.api.kinds.image import Image
from edgek.api.kinds.pod_state import is_terminal
from edgek.api.pod import Pod
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.scheduling import images
from edgek.host.runtime import image_names
from edgek.host.runtime.credentials import credentials_for
from edgek.images import point_images
from edgek.images.grants import opens

Item = dict[str, Any]
_STORAGE_NAMES = (image_names.BY_DIGEST, point_images.KEPT)  # No manifest has these.


def with_cluster(local: Sequence[Item], snapshot: Snapshot, me: str) -> list[Item]:
    """Add the other hosts and their images to this host's entries."""
    items = {(item["name"], item["id"]): item for item in local}
    here = {item["id"] for item in local}

    def entry(name: str, id: str, size: int, architecture: str) -> Item:
        id = f"sha256:{id}"
        new = {"name": name, "id": id, "sizeBytes": size, "imported": False, "pods": []}
        return items.setdefault((name, id), {**new, "architecture": architecture, "nodes": []})

    for image in snapshot.list(Image):
        spec = image.spec
        item = entry(spec.name, spec.id, spec.size_bytes, spec.architecture)
        holders = {*images.holders(spec.id, snapshot.list(Node))} - {me}
        item.update(imported=True, nodes=[*holders, *([me] if item["id"] in here else [])])
    for node in snapshot.list(Node):
        store = node.status.image_store if node.metadata.name != me else None
        for held in store.images if store else ():
            for name in (name for name in held.names if "@" not in name):
                item = entry(name, held.id, held.size_bytes, images.architecture(node))
                item["nodes"].append(node.metadata.name)
    for item in items.values():
        item["nodes"] = sorted(set(item["nodes"]))
        item["unreachable"] = [node for node in item["nodes"] if node in snapshot.presence.away]
    return list(items.values())


def of_namespace(
    items: Sequence[Item],
    namespace: str,
    snapshot: Snapshot,
    grants_here: Callable[[str], Sequence[str] | None],
) -> list[Item]:
    """Keep the entries that a pod of the namespace can name and may run, with only its own pods.

    One that any host has pulled with a login needs that login in a Secret of the namespace."""
    private = defaultdict[str, list[str]](list)  # the grants, by the image's id
    for node in snapshot.list(Node):
        for held in node.status.image_store.images if node.status.image_store else ():
            if held.private:
                private[held.id] += held.grants
    own_secrets = snapshot.list(Secret, namespace)

    def may_run(item: Item) -> bool:
        id = item["id"].removeprefix("sha256:")
        here = grants_here(id)
        if item["imported"] or (here is None and id not in private):
            return True
        grants = [*(here or ()), *private.get(id, ())]
        return opens(grants, item["name"], credentials_for(item["name"], own_secrets), snapshot)

    return [
        item | {"pods": [pod for pod in item["pods"] if pod.startswith(f"{namespace}/")]}
        for item in items
        if item["name"] and not item["name"].startswith(_STORAGE_NAMES) and may_run(item)
    ]


def named(reference: str, snapshot: Snapshot) -> list[Image]:
    """The Images of a name for all architectures, or those with an id."""
    if found := snapshot.indexed(Image, "reference", reference):
        name = max(found, key=lambda image: image.spec.precedence).spec.name
        return [image for image in found if image.spec.name == name]
    digits = image_names.as_id(reference)
    return [image for image in snapshot.list(Image) if digits and image.spec.id.startswith(digits)]


def users(found: Sequence[Image], snapshot: Snapshot) -> list[str]:
    """The pods on any host that refer to one of the Images."""

    def uses(pod: Pod) -> bool:
        node = snapshot.get(Node, "", pod.spec.node_name or "")
        meant = (
            snapshot.indexed(Image, "reference", c.image or "") for c in pod.spec.every_container
        )
        return node is not None and any(
            images.chosen(each, images.architecture(node)) in found for each in meant
        )

    pods = (pod for pod in snapshot.list(Pod) if not is_terminal(pod) and uses(pod))
    return [f"{pod.key.namespace}/{pod.key.name}" for pod in pods]
