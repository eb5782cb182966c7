"""Chooses volumes for the claims of pods, node by node, while the scheduler places the pods.

The planner remembers its choices, so later pods of a batch see the space and the volumes that
earlier ones took. It writes nothing itself. A new volume is created and bound in the transaction
that binds its pod. A static volume is only asked for there, because its own home node decides which
claim gets it (`volume.py`).
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from edgek.api.core import Node
from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds.persistentvolume import PersistentVolume, PersistentVolumeSpec
from edgek.api.kinds.persistentvolumeclaim import (
    BIND_COMPLETED,
    BOUND_BY_CONTROLLER,
    BOUND_CLASS,
    FOLDER_NODE,
    SELECTED_NODE,
    PersistentVolumeClaim,
)
from edgek.api.kinds.storageclass import StorageClass
from edgek.api.meta import ObjectKey, ObjectMeta
from edgek.api.pod import Pod
from edgek.api.podspec import mount_options
from edgek.api.stored import holds
from edgek.api.volume import HostPathVolumeSource
from edgek.api.workload import WORKLOADS
from edgek.cluster.cache import claims
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.claims import ephemeral, folder_claims, matching
from edgek.controllers.claims.problems import why_unusable
from edgek.controllers.claims.space import room_bytes, storage_on
from edgek.controllers.policies import ends_by_itself
from edgek.controllers.runtime.types import Notice, Result
from edgek.controllers.runtime.writes import create, delete, edit, with_annotations
from edgek.controllers.scheduling.demand import NodeUsage
from edgek.controllers.scheduling.refusal import coded
from edgek.util.classes import evolve, field, frozen

NAME_CHARS_MAX = 253


@frozen
class VolumeChoice:
    """A volume for an unbound claim. `room_bytes` is set only if the volume is a new, empty one."""

    claim: PersistentVolumeClaim
    volume: PersistentVolume  # as it will be once it is bound
    room_bytes: int | None = None  # what its file system has left afterwards
    # Set if the volume is a new one in a folder: the released volumes that it takes the place of.
    replaces: tuple[PersistentVolume, ...] | None = None

    def result(self, home: Mapping[str, str]) -> Result:
        """Return the writes, which fail if the claim has changed since it was read.

        `home` has the annotations that give a new volume its home node.
        """
        claim, name, node = self.claim, self.volume.metadata.name, self.volume.node()
        marks: dict[str, str | None] = {SELECTED_NODE: node or None}
        if not claim.spec.volume_name:
            marks[BOUND_BY_CONTROLLER] = "yes"
        if claim.spec.storage_class_name is None:
            marks[BOUND_CLASS] = self.volume.spec.storage_class_name or None
        named = evolve(claim, spec=evolve(claim.spec, volume_name=name))
        if self.room_bytes is None and self.replaces is None:
            return Result(edit(claim, with_annotations(named, marks), expected=True))
        bound = with_annotations(named, {**marks, BIND_COMPLETED: "yes"})
        message = f"Provisioned volume {name}" + (f" on node {node}" if node else "")
        made = create(with_annotations(self.volume, {**home}))
        return Result(
            (*edit(claim, bound, expected=True), made, *map(delete, self.replaces or ())),
            (Notice(claim, "Normal", "ProvisioningSucceeded", message),),
        )


@frozen
class VolumeFit:
    """Where a pod's claims let it run. Nodes in neither mapping need nothing and are allowed."""

    blocked: str = ""  # why no node will do, whatever the nodes are like
    refused: Mapping[str, str] = field(factory=dict)  # node -> reason
    choices: Mapping[str, tuple[VolumeChoice, ...]] = field(factory=dict)  # node -> volumes to bind
    preferred: frozenset[str] = frozenset()  # nodes with volumes that the new ones are used with

    def scores(self, nodes: Sequence[str]) -> dict[str, int]:
        """Score the nodes from 0 to 100 by the room that is left. An existing volume is best."""
        rooms = {
            node: [c.room_bytes for c in self.choices[node] if c.room_bytes is not None]
            for node in nodes
            if self.choices.get(node)
        }
        each = [min(left) for left in rooms.values() if left]
        low = min([0, *each])  # Claims may ask for more than there is.
        span = max(max(each, default=0) - low, 1)
        return {n: 100 * (min(left) - low) // span if left else 100 for n, left in rooms.items()}


NO_CLAIMS = VolumeFit()


class VolumePlanner:
    """With `dry_run`, the claims of ephemeral volumes are assumed to exist."""

    def __init__(self, snapshot: Snapshot, *, dry_run: bool = False) -> None:
        self._snapshot = snapshot
        self._dry_run = dry_run
        self._taken: dict[ObjectKey, VolumeChoice] = {}  # by claim

    def fit(self, pod: Pod, rooms: Sequence[NodeUsage]) -> VolumeFit:
        found = claims.claims_of(pod, self._snapshot)
        if not found:
            return NO_CLAIMS
        if self._dry_run:
            found |= {claim.metadata.name: claim for claim in ephemeral.claims_for(pod)}
        refused: dict[str, str] = {}
        unbound: list[PersistentVolumeClaim] = []
        for name, claim in found.items():
            if claim is None:
                return VolumeFit(f'persistentvolumeclaim "{name}" not found')
            volume = self._volume(claim)
            if blocked := self._blocked(pod, claim, volume, rooms):
                return VolumeFit(blocked)
            if volume is None:
                unbound.append(claim)
            else:
                refused |= _refusals(claim, volume, rooms, self._snapshot)
        choices: dict[str, tuple[VolumeChoice, ...]] = {}
        for room in rooms:
            if unbound and room.name not in refused:
                chosen = self.choose(unbound, room.node)
                if isinstance(chosen, str):
                    refused[room.name] = chosen
                else:
                    choices[room.name] = chosen
        near = self._nodes_of_group(pod) if choices else ()
        return VolumeFit("", refused, choices, frozenset(near))

    def _nodes_of_group(self, pod: Pod) -> Iterator[str]:
        """Yield the nodes of the claims that workloads link to the pod's, directly or not.

        If A mounts one claim, B another and C both, C runs only if A and B chose the same node."""
        namespace, group, size = pod.key.namespace, set(pod.claim_names()), 0
        workloads = (w for cls in WORKLOADS.values() for w in self._snapshot.list(cls, namespace))
        volumes = (w.template().spec.volumes for w in workloads if w.desired())
        uses = [{c.claim_name for v in vs if (c := v.persistent_volume_claim)} for vs in volumes]
        while size < (size := len(group)):
            group = group.union(*(names for names in uses if names & group))
        for name in group:
            claim = self._snapshot.get(PersistentVolumeClaim, namespace, name)
            if claim is not None and (volume := self._volume(claim)) is not None:
                yield volume.node()
            elif claim is not None and claim.folder():
                yield claim.metadata.annotations.get(FOLDER_NODE, "")

    def choose(
        self, unbound: Sequence[PersistentVolumeClaim], node: Node
    ) -> tuple[VolumeChoice, ...] | str:
        """Return a volume on the node for each claim, or the reason why one gets none."""
        chosen: list[VolumeChoice] = []
        for claim in sorted(unbound, key=lambda claim: -claim.requested_bytes()):
            choice = self._choose(claim, node, (*self._taken.values(), *chosen))
            if isinstance(choice, str):
                return choice
            chosen.append(choice)
        return tuple(chosen)

    def take(self, choices: Sequence[VolumeChoice]) -> None:
        """Record choices that will be written."""
        self._taken |= {choice.claim.key: choice for choice in choices}

    def _volume(self, claim: PersistentVolumeClaim) -> PersistentVolume | None:
        taken = self._taken.get(claim.key)
        return taken.volume if taken is not None else claims.volume_of(claim, self._snapshot)

    def _blocked(
        self,
        pod: Pod,
        claim: PersistentVolumeClaim,
        volume: PersistentVolume | None,
        rooms: Sequence[NodeUsage],
    ) -> str:
        snapshot, what = self._snapshot, f'persistentvolumeclaim "{claim.metadata.name}"'
        if claim.metadata.deletion_timestamp is not None:
            return f"{what} is being deleted"
        if ephemeral.is_foreign(claim, pod):
            return f"{what} was not created for this pod; delete it or rename the volume"
        if problem := why_unusable(claim, snapshot):
            return f"{what}: {problem}"
        if volume is None:
            if claim.is_decided() or any(_users(claim, rooms, snapshot)):
                return f"{what} is waiting to be bound"
            problem = matching.why_unmatched(claim, snapshot)
            return f"{what}: {problem}" if problem else ""
        if volume.node() in snapshot.presence.away:
            return coded(
                "VolumeNode", f"{what} has its volume on node {volume.node()}, which is unreachable"
            )
        if reason := holds.of(volume).message():
            return f"{what} is on hold: {reason}"
        if "ReadWriteOncePod" in claim.spec.access_modes:
            for _, user in _users(claim, rooms, snapshot):
                return f"{what} is ReadWriteOncePod and pod {user.metadata.name} uses it"
        return ""

    def _choose(
        self, claim: PersistentVolumeClaim, node: Node, earlier: Sequence[VolumeChoice]
    ) -> VolumeChoice | str:
        snapshot, name = self._snapshot, node.metadata.name
        taken = {choice.volume.key for choice in earlier}
        free = [v for v in matching.candidates(claim, snapshot) if v.key not in taken]
        for volume in free:
            if not matching.refusal(volume, node):
                return VolumeChoice(claim, pinned(volume, name))
        if not free and folder_claims.is_new(claim):
            volume, replaced = folder_claims.volume(claim), folder_claims.replaced(claim, snapshot)
            why = folder_claims.obstacle(claim, snapshot) or matching.refusal(volume, node)
            return why or VolumeChoice(claim, volume, replaces=replaced)
        storage_class = matching.provisioner(claim, snapshot)
        if storage_class is None:
            if len(free) == 1:
                return matching.refusal(free[0], node)
            return f"node(s) had no free volume for claim {claim.metadata.name}"
        class_name = storage_class.metadata.name
        if not matching.allows(storage_class, node):
            return f"node(s) didn't match the allowedTopologies of storage class {class_name}"
        storage = storage_on(node, class_name)
        if storage is not None and storage.problem:
            return f"node(s) couldn't use storage class {class_name} ({name}: {storage.problem})"
        if storage is None or storage.free_bytes is None:
            return f"node(s) hadn't reported on storage class {class_name} yet"
        planned = (choice.volume for choice in earlier if choice.room_bytes is not None)
        left = room_bytes(node, storage, snapshot, planned) - claim.requested_bytes()
        return VolumeChoice(claim, _provisioned(claim, storage_class, name, storage.path), left)


def pinned(volume: PersistentVolume, node: str) -> PersistentVolume:
    """Return the volume with the node that has its data, unless it is shared or has one."""
    if volume.is_shared() or volume.node():
        return volume
    return with_annotations(volume, {pv.NODE: node})


def _users(
    claim: PersistentVolumeClaim, rooms: Sequence[NodeUsage], snapshot: Snapshot
) -> Iterator[tuple[str, Pod]]:
    """Yield the node and the pod for each placed pod that uses the claim and has not ended.

    A fenced pod on an unreachable node does not count. Its replacement waits for its lease.
    """
    namespace, name = claim.key[1:]
    for room in rooms:
        for pod in room.pods:
            if (
                pod.metadata.namespace == namespace
                and name in pod.claim_names()
                and not ends_by_itself(pod, snapshot)
            ):
                yield room.name, pod


def _refusals(
    claim: PersistentVolumeClaim,
    volume: PersistentVolume,
    rooms: Sequence[NodeUsage],
    snapshot: Snapshot,
) -> dict[str, str]:
    refused = {r.name: why for r in rooms if (why := matching.refusal(volume, r.node))}
    if volume.is_shared() and volume.is_provisioned():
        # Nodes report a new volume only a moment later. Until then its class answers for it.
        for room in rooms:
            storage = storage_on(room.node, volume.spec.storage_class_name)
            if volume.metadata.uid is None and storage is not None and not storage.problem:
                refused.pop(room.name, None)
    if volume.is_shared() and claim.is_single_node():
        for node, user in _users(claim, rooms, snapshot):
            why = f"node(s) couldn't share ReadWriteOnce claim {claim.metadata.name} with {node}"
            if node in snapshot.presence.away:
                place = f"{user.metadata.name} -n {user.metadata.namespace}"
                why += f" (if that host is switched off, run `edgek delete pod {place} --force`)"
            return {r.name: why for r in rooms if r.name != node} | refused
    return refused


def _provisioned(
    claim: PersistentVolumeClaim, storage_class: StorageClass, node: str, directory: str
) -> PersistentVolume:
    """The name includes the node, so that two sides of a partition never make the same object."""
    name = f"pvc-{claim.metadata.uid or claim.metadata.name}-{node}"[:NAME_CHARS_MAX].rstrip("-.")
    annotations = {
        **({pv.SHARED: "true"} if storage_class.is_shared() else {pv.NODE: node}),
        pv.PROVISIONED_BY: storage_class.provisioner,
        pv.EPOCH: "1",
    }
    return PersistentVolume(
        metadata=ObjectMeta(name=name, annotations=annotations, finalizers=(pv.PROTECTION,)),
        spec=PersistentVolumeSpec(
            access_modes=claim.spec.access_modes,
            capacity={"storage": claim.spec.resources.requests["storage"]},
            claim_ref=claim.reference(),
            host_path=HostPathVolumeSource(path=f"{directory.rstrip('/')}/{name}"),
            mount_options=mount_options.applied(storage_class.mount_options),
            persistent_volume_reclaim_policy=storage_class.reclaim_policy or "Delete",
            storage_class_name=storage_class.metadata.name,
            volume_mode="Filesystem",
        ),
    )
