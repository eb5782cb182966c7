"""Rules out nodes for which a pod's image is not built, and scores the others by the
images that they already have, since a pull can take minutes.

As in kube-scheduler's ImageLocality, the score rises from 0 at MB_MIN to 100 at MB_MAX per
container. An image counts less while few nodes have it, so that a new workload does not pile up on
the node of its first pod. A pod that replaces a lost one is urgent, so it gives 100 to the nodes
that have all of its images, whatever their size.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Sequence

from edgek.api.core import Node
from edgek.api.kinds.image import Image
from edgek.api.pod import Pod
from edgek.api.workload import REPLACES
from edgek.controllers.scheduling.demand import NodeUsage
from edgek.controllers.scheduling.refusal import coded

MB_MIN, MB_MAX = 23, 1000
_MB = 1 << 20
_ALSO_RUNS = {"amd64": "386", "arm64": "arm"}


def architecture(node: Node) -> str:
    return node.status.node_info.architecture if node.status.node_info else ""


def runs(host: str, image: str) -> bool:
    """Whether a host of one architecture can run an image of the other."""
    return image in (host, _ALSO_RUNS.get(host))


def chosen(named: Iterable[Image], host: str) -> Image | None:
    """Of the Images that a reference can mean, the one for a host of that architecture."""
    usable = (image for image in named if runs(host, image.spec.architecture))
    return max(usable, key=lambda i: (i.spec.architecture == host, i.spec.precedence), default=None)


def holders(id: str, nodes: Iterable[Node]) -> list[str]:
    """The names of the nodes that report the image."""
    stores = ((node.metadata.name, node.status.image_store) for node in nodes)
    return [name for name, store in stores if store and any(i.id == id for i in store.images)]


def has_pulled(node: Node, reference: str) -> bool:
    names = {prefix + _tagged(reference) for prefix in ("", "docker.io/", "docker.io/library/")}
    store = node.status.image_store
    return store is not None and any(names.intersection(held.names) for held in store.images)


def suits(host: str, built: Collection[str]) -> bool:
    """Whether an image with these architectures, or with unknown ones, may go to the host."""
    return not built or any(runs(host, each) for each in built)


def wrong_architecture(
    pod: Pod, rooms: Sequence[NodeUsage], built_for: Callable[[str], Collection[str]]
) -> dict[str, str]:
    """Map each node that cannot run one of the pod's images to the reason."""
    refused: dict[str, str] = {}
    for container in (*pod.spec.init_containers, *pod.spec.containers):
        found = built_for(container.image or "")
        for room in rooms if found else ():
            if not suits(host := architecture(room.node), found):
                built = " and ".join(sorted(found))
                reason = coded(
                    "Architecture",
                    f"node(s) were {host}, but image {container.image} is only for {built}",
                )
                refused.setdefault(room.name, reason)
    return refused


def locality(pod: Pod, rooms: Sequence[NodeUsage]) -> list[int] | None:
    """Score each node from 0 to 100. Return None if no node has any of the pod's images."""
    containers = (*pod.spec.init_containers, *pod.spec.containers)
    wanted = {_tagged(c.image) for c in containers if c.image}
    held = [_held(room.node, wanted) for room in rooms]
    if not any(held):
        return None
    if REPLACES in pod.metadata.annotations:
        return [100 if len(sizes) == len(wanted) else 0 for sizes in held]
    spread = {name: sum(name in sizes for sizes in held) for name in wanted}
    low, high = MB_MIN * _MB, MB_MAX * _MB * len(containers)

    def score(sizes: dict[str, int]) -> int:
        saved = sum(size * spread[name] // len(rooms) for name, size in sizes.items())
        return 100 * (min(max(saved, low), high) - low) // (high - low)

    return [score(sizes) for sizes in held]


def _held(node: Node, wanted: set[str]) -> dict[str, int]:
    """Map each wanted image on the node to its size. Short names match the node's full names."""
    found: dict[str, int] = {}
    for image in node.status.images:
        for full_name in image.names:
            for name in wanted:
                if full_name == name or full_name.endswith("/" + name):
                    found[name] = image.size_bytes or 0
    return found


def _tagged(name: str) -> str:
    """Add ":latest" if there is no tag or digest. A colon before the last slash marks a port."""
    return name if "@" in name or ":" in name.rpartition("/")[2] else name + ":latest"
