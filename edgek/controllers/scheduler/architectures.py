"""Keeps pods off the hosts for which their image is not built.

An imported image has an Image for each architecture. For a registry's image in a cluster of several
architectures, a node asks (`images/platforms.py`) and puts the answer into its status. A new pod
waits for that, because its volumes stay on its first host. Without an answer it goes anywhere, and
its node deletes it once the answer is known and rules that node out for the replacement.

A misplaced pod stays if it has data on that node, or no workload to replace it.
"""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api.core import Node
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.image import Image
from edgek.api.kinds.node import ImagePlatforms
from edgek.api.machinery import times
from edgek.api.meta import get_condition
from edgek.api.pod import Pod
from edgek.api.workload import REPLACES
from edgek.cluster.cache.snapshot import Snapshot, unended_on
from edgek.controllers.scheduling.images import architecture, has_pulled, suits

WAIT_S = 20.0


def mixed(snapshot: Snapshot) -> set[str]:
    """The hosts' architectures, if they differ."""
    hosts = {architecture(node) for node in snapshot.list(Node)} - {""}
    return hosts if len(hosts) > 1 else set()


def answer(image: str, snapshot: Snapshot) -> ImagePlatforms | None:
    stores = filter(None, (node.status.image_store for node in snapshot.list(Node)))
    found = (each for store in stores for each in store.platforms if each.image == image)
    return max(found, key=lambda each: (each.serial, each.architectures), default=None)


def built_for(image: str, snapshot: Snapshot) -> set[str]:
    """Empty if it is not known. A host can still run what it pulled before the tag moved."""
    if imported := snapshot.indexed(Image, "reference", image):
        return {each.spec.architecture for each in imported}
    found = answer(image, snapshot) if mixed(snapshot) else None
    listed = found.architectures if found else ()
    return {*listed, *_pulled_for(image, snapshot)} if listed else set()


def wait_s(pod: Pod, snapshot: Snapshot, now: float) -> float:
    """How long the scheduler waits for answers. The replacement of a lost pod is too urgent."""
    unknown = any(answer(image, snapshot) is None for image in _doubtful(pod, snapshot))
    waits = unknown and REPLACES not in pod.metadata.annotations
    return times.left_s(podstate.created_at(pod), WAIT_S, now) if waits else 0.0


def questions(snapshot: Snapshot, node: str) -> dict[str, Pod]:
    """The images that the node should ask about, each with a pod whose pull Secrets apply."""
    failing = filter(cannot_pull, unended_on(snapshot, node))
    found = {i: p for p in failing for i in _doubtful(p, snapshot)}
    for pod in filter(snapshot.owns, filter(podstate.is_active, snapshot.on_node(""))):
        is_new = get_condition(pod.status.conditions, "PodScheduled") is None
        for image in _doubtful(pod, snapshot):
            built = built_for(image, snapshot)
            if is_new or not all(suits(host, built) for host in mixed(snapshot)):
                found[image] = pod
    return found


def cannot_pull(pod: Pod) -> bool:
    waits = filter(None, (each.state.waiting for each in podstate.container_statuses(pod)))
    return any(each.reason in ("ErrImagePull", "ImagePullBackOff") for each in waits)


def _doubtful(pod: Pod, snapshot: Snapshot) -> Iterator[str]:
    """The images from registries that the hosts of some architecture have not pulled."""
    for each in pod.spec.every_container if (hosts := mixed(snapshot)) else ():
        image = each.image or ""
        is_own = image.startswith("localhost/") or snapshot.indexed(Image, "reference", image)
        if (
            not is_own
            and each.image_pull_policy != "Never"
            and hosts - _pulled_for(image, snapshot)
        ):
            yield image


def _pulled_for(image: str, snapshot: Snapshot) -> set[str]:
    return {architecture(node) for node in snapshot.list(Node) if has_pulled(node, image)}
