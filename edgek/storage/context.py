"""What storage needs from the rest of the agent."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection
from typing import Protocol

import trio

from edgek.api.grant import Grant
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.storageclass import StorageClass
from edgek.api.meta import Object, ObjectKey
from edgek.api.pod import Pod
from edgek.cluster.cache.cache import Cache
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Store
from edgek.config import Config
from edgek.host.facts.grants import Grants
from edgek.host.facts.health import HealthRegistry
from edgek.host.mounts.rootwork import RootWork
from edgek.host.runtime.exec.nsexec import Zygote
from edgek.util.classes import field, frozen
from edgek.util.gates import Gates

KINDS = (PersistentVolume, PersistentVolumeClaim, StorageClass)
# In the state directory: the volumes of the built-in classes, `local/state.py`'s file, and
# `replicas/keeper.py`'s.
DIRECTORY, VOLUMES_FILE, REPLICAS_FILE = "volumes", "volumes.json", "replicas.json"
INPUTS_DIRECTORY = "inputs"  # in the state directory, while it has the inputs of a Job

Connect = Callable[[str], Awaitable[trio.abc.Stream]]  # to the storage of the node of that name


class LocalPods(Protocol):
    """This node's pods. The answers are complete only once `adopted` is set."""

    @property
    def adopted(self) -> trio.Event:
        """The event that is set once the agent has found the containers that were running."""

    def wake(self) -> None:
        """Make every pod ask `Storage.obstacle` again."""

    def retry_claims(self) -> None:
        """Make every pod that waits for a volume check it again."""

    async def check_mounts(self) -> None:
        """Make every pod report the mounts of its containers that no longer work."""

    def check_folders(self) -> None:
        """Make every pod report the removed or moved folders that its containers still have."""

    def is_using(self, claim: ObjectKey) -> bool:
        """Return whether a container that mounts the claim runs, or may yet be started."""

    def active_in(self, namespace: str) -> list[Pod]:
        """Return the namespace's pods whose containers run, or may yet be started."""

    def containers_in(self, namespace: str) -> dict[str, int]:
        """Return the pids of the namespace's running containers, by id. Raises Unavailable if
        Podman has not said what runs."""

    def to_freeze(self, claim: ObjectKey, volume: str) -> tuple[dict[str, int], list[int]]:
        """Return the pids of the containers that mount the volume, by id, and the pids of all
        containers of their pods. Raises Unavailable if Podman has not said what runs."""


class Leases(Protocol):
    """See `edgek.agent.leases.Leases`."""

    def outlook(self) -> float | None:
        """Return how many seconds a lease lasts without renewal, or None without a majority."""

    def seize(self, owner: str, identities: Collection[str]) -> float:
        """Take the leases of another node's pods, which proves that those have stopped. Return 0
        once all are held, or else the seconds after which to call again."""

    def listen(self, changed: Callable[[], None]) -> None:
        """Have `changed` called whenever the state of the leases changes."""


@frozen(kw_only=True)
class Context:
    config: Config
    store: Store
    cache: Cache
    health: HealthRegistry
    emit: Callable[[Object, str, str, str], None]  # an Event: subject, type, reason, message
    pods: LocalPods
    connect: Connect | None  # None: this agent has no peers
    root: RootWork | None  # None: this agent cannot work on volumes
    helper: Zygote | None  # None: this agent cannot copy volumes
    leases: Leases | None
    grants: Grants | None = None
    copy_images: Callable[[str], Awaitable[None]] | None = None  # of a namespace that moves here
    gates: Gates = field(factory=Gates)  # by the claim's key: closed while its volume is frozen
    # Held from reading a VolumeReplica's status until the cache has the new one.
    reporting: trio.Lock = field(factory=trio.Lock)

    @property
    def snapshot(self) -> Snapshot:
        return self.cache.snapshot

    def shares(self) -> tuple[Grant, ...]:
        """Return the file shares that are granted on this node."""
        return self.grants.of("share") if self.grants is not None else ()
