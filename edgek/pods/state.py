"""What a pod worker remembers between two plans, and the few things its helpers may ask of it.

The worker creates one `PodState` and one `WorkerContext` and passes them to its helpers. They all
run in the same trio loop, so the state can change across any `await`.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from edgek.api.container import Container
from edgek.api.kinds.pod_state import is_one_off, is_told_to_stop
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.api.podspec.devices import ClosedDevices
from edgek.cluster.cache.snapshot import Snapshot
from edgek.host.mounts.pinned import Pinned
from edgek.host.mounts.prepare import MountSource, Prepared
from edgek.host.runtime.model import (
    Image,
    ObservedContainer,
    ObservedPod,
    Phase,
    ProbeFacts,
    Stopping,
    WaitingReason,
)
from edgek.pods.exec.attach import FirstClient
from edgek.pods.files import PodFiles
from edgek.pods.logs.origin import Origin
from edgek.pods.plan import finished
from edgek.pods.reporting import quoting
from edgek.util.classes import define, evolve, field, frozen


@frozen
class WorkerContext:
    wake: Callable[[], None]  # makes the worker plan again
    background: Callable[..., None]  # (async function, *args): a task that ends with the worker
    event: Callable[[str, str, str], None]  # (type, reason, message): an Event about the pod


@define(eq=False, kw_only=True)
class PodState:
    uid: str
    pod: Pod  # from the store, or only its name and uid if it is known by container labels alone
    addresses: tuple[str, ...]  # IPv4 first
    files: PodFiles
    objects: Pinned  # the ConfigMaps and Secrets that it uses
    observed: ObservedPod = field(factory=ObservedPod)
    origin: Origin | None = None  # without one, its logs go with it
    quarantined: bool = False  # it is not in the store and has no tombstone
    gone: bool = False  # it has a tombstone, or is bound to another node
    released: bool = False  # it was told to stop, and holds no device and no mount any more
    needs_listing: bool = False  # a reply of Podman was lost: list containers before planning
    start_unconfirmed: bool = False  # a container may be running that is not observed yet
    prepared: Prepared | None = None
    claims: Mapping[str, MountSource | str] = field(
        factory=dict
    )  # as `prepared` was made from them
    inputs: dict[str, MountSource] = field(factory=dict)  # the trees that are here, by volume
    admitted: bool = False  # at its last plan, neither a claim nor another pod was in its way
    volumes_version: int = 0  # increases whenever the volumes' contents must be written again
    refreshes_tokens: bool = False  # a task renews its ServiceAccount tokens
    images: dict[str, Image] = field(factory=dict)  # by reference
    busy: set[str] = field(factory=set)  # targets of actions in progress
    blocked: dict[str, WaitingReason] = field(factory=dict)  # by target
    failures: dict[str, int] = field(factory=dict)  # consecutive failures, by target
    probes: dict[str, ProbeFacts] = field(factory=dict)  # of running containers, by name
    stopping: dict[str, Stopping] = field(factory=dict)  # by container id, until it has exited
    confirmed: set[str] = field(factory=set)  # the ids of those that ended by themselves
    # By container id: until when an exit counts as the effect of a person's signal.
    signalled: dict[str, float] = field(factory=dict)
    # What each container that this agent has created cannot open.
    unwritable: dict[str, str] = field(factory=dict)  # by container, why it is so, or ""
    closed_devices: dict[str, ClosedDevices] = field(factory=dict)
    unkept: dict[str, list[str]] = field(factory=dict)  # likewise, the VOLUMEs that it loses
    next_images: set[str] = field(factory=set)  # the ids of those fetched for its successor
    fenced: bool = False  # it may run only under the fencing lease of `identity`
    identity: str = ""
    leased: bool = False  # it runs or will run under that lease, and is killed if it is lost
    lan_sandbox: str = ""  # the infra container whose network may have a LAN address
    first_client: FirstClient | None = None  # of a one-off pod, until its container has started

    @property
    def key(self) -> ObjectKey:
        return self.pod.key

    @property
    def address(self) -> str:
        """The IPv4 address, or "" before one is allocated."""
        return next(iter(self.addresses), "")

    def stored(self, snapshot: Snapshot) -> Pod | None:
        """Return the pod from the cache. `pod` may be older, or already show its eviction."""
        found = snapshot.find(self.key)
        return found if isinstance(found, Pod) and found.metadata.uid == self.uid else None

    def container(self, id: str) -> ObservedContainer | None:
        return next((c for c in self.observed.containers if c.id == id), None)

    def running(self, name: str) -> ObservedContainer | None:
        newest = self.observed.newest(name)
        return newest if newest is not None and newest.phase is Phase.RUNNING else None

    def running_ids(self) -> set[str]:
        return {c.id for c in self.observed.containers if c.phase is Phase.RUNNING}

    def quoted(self, output: str) -> str:
        """Return what may be stored of the output of one of its probes or hooks."""
        return quoting.quoted(output, self.pod, self.objects.secret)

    def spec(self, name: str) -> Container | None:
        """Return the container's spec, or None if the pod is known only by its labels."""
        return next((s for s in self.pod.spec.every_container if s.name == name), None)

    def replace(self, new: ObservedContainer) -> None:
        """Record the new state of a container, adding it if it is not known."""
        others = tuple(c for c in self.observed.containers if c.id != new.id)
        self.observed = evolve(self.observed, containers=(*others, new))

    def refresh_volumes(self) -> None:
        """Have the volumes rewritten in place before another container is started."""
        self.prepared = None
        self.volumes_version += 1

    def is_active(self) -> bool:
        """Return whether a container of the pod runs, or may yet be started."""
        starting = self.start_unconfirmed or any(t.startswith("container ") for t in self.busy)
        return bool(self.running_ids()) or starting or (self.admitted and not self.is_ending())

    def awaits_client(self) -> bool:
        """Return whether it is a one-off pod that no client has started yet."""
        if not is_one_off(self.pod) or self.first_client is not None:
            return False
        return all(c.phase is Phase.CREATED for c in self.observed.containers)

    def is_ending(self) -> bool:
        """Return whether no container of the pod will be started, unless a person starts it."""
        leaves = self.pod.metadata.deletion_timestamp is not None or is_told_to_stop(self.pod)
        return self.gone or self.quarantined or leaves or finished(self.pod, self.observed)

    def has_stopped(self) -> bool:
        """Return whether it was told to stop, and nothing of it runs or is held."""
        sandbox = self.observed.sandbox
        return self.released and (sandbox is None or sandbox.phase is not Phase.RUNNING)
