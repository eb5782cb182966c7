"""Collects the health that the agent's components report, for the Node's conditions.

The node controller is woken only when a report changes, so a healthy idle node writes nothing.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from types import MappingProxyType

from edgek.api.core import ContainerImage
from edgek.api.kinds.node import NodeImages, NodeStorage, NodeVolume
from edgek.util.classes import frozen

RUNTIME, NETWORK, STORE, DISK = "runtime", "network", "store", "disk"
MEMORY, PIDS = "memory", "pids"
ROOM = "room"  # It is not ok while a disk is full. DISK warns earlier.
LASTING = "lasting"  # It is not ok while the state or a volume would be gone after a boot.
INGRESS, BACKENDS, DNS, MULTICAST = "ingress", "backends", "dns", "multicast"
PATHS = "paths"  # from this host's pods to those of other hosts
PORTS = "ports"  # from this host's agent to those of other hosts
DOCKER = "docker"  # It is not ok while Docker runs a container of an adopted project.
NEARLY_FULL = "DiskIsNearlyFull"  # the reason of a DiskPressure that is still False
HIDES_LAN = "RangeHidesLan"  # the reason of a network that works, inside a wider LAN
NEARLY_FULL_BYTES = 5 << 30
COMPARISON = "comparison"  # of this store with those of the other members


@frozen
class PartHealth:
    """`reason` is one CamelCase word, `message` a sentence for people; both may be said of a part
    that is well, too. `blocking`: while it is not ok, no pod can run here. `version`: of what is
    behind it ("podman://4.3.1"), "" when that is not known now."""

    ok: bool
    reason: str = ""
    message: str = ""
    blocking: bool = True
    version: str = ""
    facts: dict[str, str] | None = None  # of the Node's condition


@frozen
class Shortage:
    """The figures of a resource that is short, in bytes or in process IDs."""

    part: str  # MEMORY or PIDS
    least: int  # what should stay available
    left: int
    used: int
    swap: int = 0


class HealthRegistry:
    """Parts report, one listener is told of changes. All in trio's thread."""

    def __init__(self) -> None:
        self._parts: dict[str, PartHealth] = {}
        self._listener: Callable[[], None] | None = None
        self.images: tuple[ContainerImage, ...] | None = None  # None: not known yet
        self.image_store: NodeImages | None = None  # None: not known yet, or not shared
        self.shares_images = True  # False once it is known that this node does not
        self.image_archives: PartHealth | None = None  # None: not known yet
        self.storage: tuple[NodeStorage, ...] | None = None  # None: not known yet
        self.volumes: tuple[NodeVolume, ...] = ()
        self.share_problems: tuple[tuple[str, str], ...] = ()
        self.manifests: PartHealth | None = None  # None: not known yet
        self.api_port: PartHealth | None = None  # None: not known yet
        self.backup: PartHealth | None = None  # None: not known yet
        self.announced: dict[str, int] | None = None  # None: not known yet

    def report_announced(self, announced: Mapping[str, int]) -> None:
        """Say which LoadBalancer addresses this host carries, each with its epoch."""
        if announced != self.announced:
            self.announced = dict(announced)
            self.nudge()

    def report_backup(self, backup: PartHealth) -> None:
        """Say whether the last scheduled backup succeeded."""
        if backup != self.backup:
            self.backup = backup
            self.nudge()

    def report_api_port(self, api_port: PartHealth) -> None:
        """Say whether the API's TLS port is open if it is needed."""
        if api_port != self.api_port:
            self.api_port = api_port
            self.nudge()

    def report_manifests(self, manifests: PartHealth) -> None:
        """Say whether all files of the manifests folder are applied."""
        if manifests != self.manifests:
            self.manifests = manifests
            self.nudge()

    def report_storage(
        self,
        storage: tuple[NodeStorage, ...],
        volumes: tuple[NodeVolume, ...],
        share_problems: tuple[tuple[str, str], ...] = (),
    ) -> None:
        """Set the class directories, volumes and failing shares that the Node's status shows."""
        if (storage, volumes, share_problems) != (self.storage, self.volumes, self.share_problems):
            self.storage, self.volumes, self.share_problems = storage, volumes, share_problems
            self.nudge()

    def report_images(self, images: tuple[ContainerImage, ...]) -> None:
        """Say which images are here, as the Node's status shows them."""
        if images != self.images:
            self.images = images
            self.nudge()

    def report_image_store(self, store: NodeImages | None) -> None:
        """Say which images other nodes can copy, or None if this node shares none."""
        if (store, store is not None) != (self.image_store, self.shares_images):
            self.image_store, self.shares_images = store, store is not None
            self.nudge()

    def report_image_archives(self, archives: PartHealth) -> None:
        """Say whether all archives in the folder images-import are imported."""
        if archives != self.image_archives:
            self.image_archives = archives
            self.nudge()

    def report(
        self,
        part: str,
        *,
        ok: bool,
        reason: str = "",
        message: str = "",
        blocking: bool = True,
        version: str = "",
        facts: dict[str, str] | None = None,
    ) -> None:
        """Say how a part is; saying the same again is no change."""
        health = PartHealth(ok, reason, message, blocking, version, facts)
        if self._parts.get(part) != health:
            self._parts[part] = health
            self.nudge()

    def nudge(self) -> None:
        """Something that no part reports has changed (this host's address): look again."""
        if self._listener is not None:
            self._listener()

    def listen(self, listener: Callable[[], None]) -> None:
        self._listener = listener

    @property
    def parts(self) -> Mapping[str, PartHealth]:
        return MappingProxyType(self._parts)
