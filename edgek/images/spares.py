"""Decides which hosts keep a copy of which image.

An imported image is kept on COPIES hosts. Each image of a running pod is kept on one more host that
could run the pod, and on those with a replica of its volumes. Every host computes the same answer
from the Nodes and Pods: hosts that hold the image come first, and rendezvous hashing orders the
rest. A host without space for an image says so in its status, and the next one takes its place.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator

from edgek.api.core import Node
from edgek.api.kinds.image import Image
from edgek.api.kinds.node import HeldImage
from edgek.api.kinds.volumereplica import VolumeReplica
from edgek.api.pod import Pod
from edgek.api.stored import digests
from edgek.api.workload import OnNodeLost
from edgek.cluster.cache.snapshot import Snapshot, workload_of
from edgek.cluster.ownership import weight
from edgek.controllers.scheduling import filters, images
from edgek.controllers.scheduling.demand import NodeUsage
from edgek.controllers.scheduling.topology import Topology
from edgek.host.runtime import image_names
from edgek.util.classes import frozen

COPIES = 2
_LASTING = (
    filters.leaving,
    filters.unschedulable,
    filters.taints,
    filters.node_affinity,
    filters.host_network,
)


@frozen
class Copy:
    """An image that a host should have. A pulled one has the `reference` that a pod uses."""

    id: str
    size: int
    reference: str = ""
    imported: Image | None = None


class Holdings:
    """Which images the reachable hosts hold."""

    def __init__(self, snapshot: Snapshot) -> None:
        self._snapshot = snapshot
        away = snapshot.presence.away
        nodes = (n for n in snapshot.list(Node) if n.metadata.name not in away)
        self._nodes = {n.metadata.name: n for n in nodes if n.status.image_store is not None}
        self.by_id: dict[str, dict[str, HeldImage]] = defaultdict(dict)  # id -> node -> entry
        self._by_name: dict[str, dict[str, HeldImage]] = defaultdict(dict)
        self._declined: set[tuple[str, str]] = set()
        for name, node in self._nodes.items():
            assert node.status.image_store is not None
            self._declined.update((id, name) for id in node.status.image_store.no_space_for)
            for held in node.status.image_store.images:
                self.by_id[held.id][name] = held
                for image_name in held.names:
                    self._by_name[image_name][name] = held

    def pulled(self, reference: str, architecture: str) -> dict[str, HeldImage]:
        """The hosts of that architecture with a pulled image that the reference means."""
        for name in _names(reference):
            found = self._by_name.get(name, {}).items()
            same = {n: h for n, h in found if images.architecture(self._nodes[n]) == architecture}
            if same:
                return same
        return {}

    def copies_for(self, me: str) -> list[Copy]:
        """The images that this host should keep, whether it has them yet or not."""
        wanted = [
            _imported(image)
            for image in self._snapshot.list(Image)
            if me in self._first(COPIES, image.spec.id, self._keepers(image))
        ]
        if me in self._nodes:
            wanted += (copy for pod in self._movable() for copy in self._spares(pod, me))
        return list({(c.id, c.reference): c for c in wanted}.values())

    def lacked_by(self, me: str, namespace: str) -> list[Copy]:
        """The images of the namespace's running pods that this host does not have."""
        if me not in self._nodes:
            return []
        pods = (pod for pod in self._movable() if pod.key.namespace == namespace)
        copies = {copy.id: copy for pod in pods for copy, _ in self._images_of(pod, me)}
        return [copy for id, copy in copies.items() if me not in self.by_id.get(id, ())]

    def is_surplus(self, id: str, me: str) -> bool:
        """Whether COPIES hosts that rank before this one hold the image. Hosts that decide at the
        same time cannot all remove it, because none ranks before the first."""
        return sum(weight(id, n) > weight(id, me) for n in self.by_id.get(id, ())) >= COPIES

    def _keepers(self, image: Image) -> Iterator[str]:
        holders = self.by_id.get(image.spec.id, {})
        for name, node in self._nodes.items():
            if name in holders or not any(filters.condition_taints(node)):
                yield name

    def _movable(self) -> Iterable[Pod]:
        """One running pod for each workload and host."""
        found = {}
        for pod in self._snapshot.list(Pod):
            if pod.status.phase == "Running":
                owner = workload_of(pod, self._snapshot)
                if owner is not None and owner.ON_NODE_LOST is not OnNodeLost.PER_NODE:
                    found[owner.metadata.uid, pod.spec.node_name] = pod
        return found.values()

    def _spares(self, pod: Pod, me: str) -> Iterator[Copy]:
        if not _could_run(pod, self._nodes[me]):
            return
        has_replica = any(
            replica.status.node == me and replica.spec.claim_name in pod.claim_names()
            for replica in self._snapshot.list(VolumeReplica, pod.key.namespace)
        )
        for copy, able in self._images_of(pod, me):
            if has_replica or me in self._first(1, copy.id, able):
                yield copy

    def _images_of(self, pod: Pod, me: str) -> Iterator[tuple[Copy, list[str]]]:
        """Yield each image that this host would need for another host's pod, with the hosts that
        could run the pod from that image."""
        home = self._nodes.get(pod.spec.node_name or "")
        if home is None or pod.spec.node_name == me:
            return
        own = images.architecture(self._nodes[me])
        others = {n: o for n, o in self._nodes.items() if o is not home and _could_run(pod, o)}
        owner = workload_of(pod, self._snapshot) or pod
        record = digests.record_of(workload_of(owner, self._snapshot) or owner)
        for container in (*pod.spec.init_containers, *pod.spec.containers):
            reference = container.image or ""
            copy: Copy | None
            named = self._snapshot.indexed(Image, "reference", reference)
            found = digests.run_by(pod, record).get(reference)
            imports = {digests.of_import(image.spec.id) for image in named}
            is_earlier_import = found and record.is_import(found[0]) and found[0] not in imports
            if named and not is_earlier_import:
                image = images.chosen(named, own)
                copy = _imported(image) if image else None
                able = [n for n in others if images.chosen(named, self._of(n)) is image]
            else:
                held = self.pulled(reference, own).get(home.metadata.name)
                if found:  # The tag may differ.
                    id, reference = (
                        record.ids.get(f"{own} {found[0]}", ""),
                        f"{reference}@{found[0]}",
                    )
                    held = self.by_id.get(id, {}).get(home.metadata.name)
                copy = Copy(held.id, held.size_bytes, reference) if held else None
                able = [n for n in others if self._of(n) == own]
            if copy:
                yield copy, able

    def _of(self, node: str) -> str:
        return images.architecture(self._nodes[node])

    def _first(self, count: int, id: str, nodes: Iterable[str]) -> list[str]:
        """The first `count` hosts with space, and those before them that have none."""
        holders, taken = self.by_id.get(id, {}), []
        for node in sorted(nodes, key=lambda n: (n in holders, weight(id, n)), reverse=True):
            if count:
                taken.append(node)
                count -= (id, node) not in self._declined
        return taken


def _imported(image: Image) -> Copy:
    return Copy(image.spec.id, image.spec.size_bytes, imported=image)


def _names(reference: str) -> tuple[str, ...]:
    if "@" not in reference:
        return image_names.meanings(reference)
    return image_names.with_digest(reference, ()), image_names.storable(reference)


def _could_run(pod: Pod, node: Node) -> bool:
    """Whether the node's labels and taints admit the pod. Free resources change too often."""
    room, around = NodeUsage(node, {}, ()), Topology(pod, (), {})
    return not any(any(check(pod, room, around)) for check in _LASTING)
