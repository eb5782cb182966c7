"""Node (v1): a host that runs pods, and what it reports about itself."""

from __future__ import annotations

import zlib
from collections.abc import Mapping
from datetime import datetime
from typing import Any, ClassVar

from edgek.api import parsed_texts
from edgek.api.grant import Grant
from edgek.api.kind import Kind
from edgek.api.kinds import hostports
from edgek.api.machinery.rules import Findings, qualified_problem
from edgek.api.meta import PRIMITIVE, Condition, Object, get_condition, merged, wire
from edgek.api.podspec.validation import EFFECTS
from edgek.api.quantity import Resources
from edgek.util.classes import evolve, field, frozen

ANNOUNCING = "Announcing"  # only while the host carries LoadBalancer addresses, which it lists
# Its facts map each network of the host to its device, and WIRELESS lists the devices on Wi-Fi.
ON_NETWORKS, WIRELESS = "OnNetworks", "wireless"
BACKED_UP = "BackedUp"  # A Node has this condition, as False, after a scheduled backup has failed.
# A condition that a Node has, as False, only while a file in its manifests folder is not applied.
API_PORT_OPEN = "APIPortOpen"  # A Node has this condition only while it is False.
IMAGES_IMPORTED = "ImagesImported"  # only while an archive in images-import is not imported
ROUTES_SERVED = "RoutesServed"  # only while the host's proxy does not have the routes
PORT_IN_USE = "PortInUse"  # its reason, if the proxy does not get a port of the host
ROUTE_REFUSED = "RouteRefused"  # its reason, if the proxy lacks only those that the message names
# Only while the host's proxy gets no answers for some routes: "KEY: fault; remedy (since T) | ...".
BACKENDS_REACHED = "BackendsReached"
MULTICAST_COPIED = "MulticastCopied"  # only while the host leaves out part of a multicast group
DISKS_HAVE_ROOM = "DisksHaveRoom"  # only while a disk that pods or the agent write to is full
# The facts of that condition and of the pressure conditions. USED_BY says what uses most, and USER
# is that pod or claim as NAMESPACE/NAME. PATH is a directory on the disk.
USED_BY, USER, PATH, LACKS = "usedBy", "user", "path", "lacks"
USED_BY_PODS, USED_BY_CLAIM, USED_BY_IMAGES, USED_BY_HOST = "Pods", "Claim", "Images", "Host"
USED_BY_INPUTS = "Inputs"
LACKS_BYTES, LACKS_INODES = "Bytes", "Inodes"
# Only while Docker runs a container of an adopted project. Its fact PROJECTS has their names.
OLD_CONTAINERS_STOPPED, PROJECTS = "OldContainersStopped", "projects"
DATA_OUTLASTS_BOOT = "DataOutlastsBoot"  # only while its state or a volume is kept in memory
STORES_EQUAL = "StoresEqual"  # only while this store differs from another member's
NAMES_RESOLVE = "NamesResolve"  # only while no name server answers the pods' outside queries
PODS_REACH_PEERS = "PodsReachPeers"  # only while a probe of the path to another host's pods fails
# Only while a probe of another member's ports fails. Its facts and the index go by that name.
AGENT_REACHES_PEERS, UNREACHED_INDEX = "AgentReachesPeers", "unreached"
HOST_IS_ON = "HostIsOn"  # never stored: clients see it on an unreachable Node whose host is on
MANIFESTS_APPLIED = "ManifestsApplied"
MANIFEST_PENDING = "ManifestPending"  # its reason while the file is only waiting
MANIFEST_HELD = "ManifestHeld"  # the state of a project that keeps its objects after an upgrade
MANIFEST_CONFLICT, MANIFEST_MOVED = "ManifestConflict", "ManifestMoved"
PART_TIME = "edgek.dev/part-time"  # a label: "true" if the host is switched off on purpose at times
# The labels that each host sets itself. People have set all others.
HOST_LABELS = (*(f"kubernetes.io/{n}" for n in ("hostname", "arch", "os")), hostports.ALLOWED)
RESTORED_PREFIX = "restored.edgek.dev/"  # of the annotations of `controllers/nodes/restored.py`


def restored_mark(node: str) -> str:
    return f"{RESTORED_PREFIX}{zlib.crc32(node.encode()):08x}"


@frozen(kw_only=True)
class Taint:
    key: str
    value: str | None = None
    effect: str  # NoSchedule, PreferNoSchedule, NoExecute
    time_added: datetime | None = None


@frozen(kw_only=True)
class NodeSpec:
    pod_cidr: str | None = wire("podCIDR")
    pod_cidrs: tuple[str, ...] = merged(PRIMITIVE, wire="podCIDRs")
    unschedulable: bool | None = None
    taints: tuple[Taint, ...] = ()

    UNSUPPORTED = {
        "configSource": "a node is configured in its agent.toml",
        "externalID providerID": "edgek has no cloud or storage drivers",
        "podPreemptionPolicy": "PriorityClasses decide about preemption",
    }
    IGNORED = {"externalID": (str,), "providerID": (str,)}


@frozen(kw_only=True)
class NodeAddress:
    type: str  # InternalIP, Hostname
    address: str


@frozen(kw_only=True)
class NodeSystemInfo:
    architecture: str = ""
    boot_id: str = wire("bootID", "")
    container_runtime_version: str = ""
    kernel_version: str = ""
    kube_proxy_version: str = ""
    kubelet_version: str = ""
    machine_id: str = wire("machineID", "")
    operating_system: str = ""
    os_image: str = ""
    system_uuid: str = wire("systemUUID", "")

    UNSUPPORTED = {"runningInUserNamespace swap": "edgek does not report it"}


@frozen(kw_only=True)
class ContainerImage:
    names: tuple[str, ...] = ()
    size_bytes: int | None = None


@frozen(kw_only=True)
class HeldImage:
    """An image that other nodes can copy from this one."""

    id: str  # The digest of its configuration.
    names: tuple[str, ...] = ()  # The names and digests that it was pulled under.
    size_bytes: int = 0  # Its size when unpacked.
    created: int = 0  # When it was built, in seconds since 1970.
    private: bool | None = None  # Whether it was pulled with credentials.
    grants: tuple[str, ...] = ()  # Each has a repository and the uid of a Secret that pulled it.


@frozen(kw_only=True)
class ImagePlatforms:
    """What a registry has told the node about an image."""

    image: str  # As pods name it.
    architectures: tuple[str, ...] = ()  # Those that it is built for. Empty without an answer.
    serial: int = 0  # If nodes disagree, the highest counts.


@frozen(kw_only=True)
class NodeImages:
    images: tuple[HeldImage, ...] = ()  # All images on the node.
    no_space_for: tuple[str, ...] = ()  # The ids of spare copies that another node must keep.
    platforms: tuple[ImagePlatforms, ...] = ()  # Only in a cluster of several architectures.


@frozen(kw_only=True)
class NodeStorage:
    """The directory in which the node provisions volumes of one StorageClass."""

    storage_class: str  # The name of the class.
    path: str = ""  # The directory on the host.
    file_system: str = ""  # Classes with the same value share their free space.
    free_bytes: int | None = None  # Rounded down, so that it rarely changes.
    problem: str | None = None  # Why no volume can be provisioned there, and the remedy.


@frozen(kw_only=True)
class NodeVolume:
    """A PersistentVolume that is on the node, or a shared one as the node sees it."""

    name: str  # The name of the PersistentVolume.
    path: str = ""  # Its directory on the host.
    file_system: str = ""  # Identifies the file system, as in `storage`.
    used_bytes: int | None = None  # As last measured.
    atomic_rename: bool | None = None  # Whether a rename replaces a file atomically.
    locks: bool | None = None  # Whether file locks hold among all pods that can use it.
    hard_links: bool | None = None  # Whether a file can have several names in it.
    reflinks: bool | None = None  # Whether files can be copied without copying their data.
    size_enforced: bool | None = None  # Whether writes beyond the requested size fail.
    shared: bool | None = None  # Whether other nodes can use it too.
    problem: str | None = None  # Why pods cannot mount it on this node, and the remedy.
    problem_since: datetime | None = None  # When the node first found a problem.
    problem_reason: str | None = None  # FolderMissing, PathDenied, DiskFull, ReadOnly or Other.

    def reason(self) -> str:
        """Return the reason of the problem, also if an earlier release has stored it, or ""."""
        return self.problem_reason or parsed_texts.volume_problem_reason(self.problem or "")


@frozen(kw_only=True)
class NodeDevice:
    """An attached device that the node offers to pods."""

    path: str  # Its node on the host, such as /dev/ttyUSB0.
    links: tuple[str, ...] = ()  # Its other names, such as the one in /dev/serial/by-id.
    classes: tuple[str, ...] = ()  # The names by which containers can request it.
    granted: bool = False  # Whether every user of a container can open it.
    vendor: str | None = None  # Its maker, as the device reports it.
    product: str | None = None  # Its model, as the device reports it.
    serial: str | None = None  # Its serial number, as the device reports it.
    usb: str | None = None  # Its USB vendor and product ids, such as 0403:6001.


@frozen(kw_only=True)
class NodeStatus:
    capacity: Resources = field(factory=dict)
    allocatable: Resources = field(factory=dict)
    conditions: tuple[Condition, ...] = ()
    addresses: tuple[NodeAddress, ...] = merged("type")
    node_info: NodeSystemInfo | None = None
    images: tuple[ContainerImage, ...] = ()
    image_store: NodeImages | None = None  # Set while the node shares images with others.
    storage: tuple[NodeStorage, ...] = ()  # Where the node provisions persistent volumes.
    volumes: tuple[NodeVolume, ...] = ()  # The persistent volumes that the node has.
    share_problems: Mapping[str, str] = field(factory=dict)  # By the name of a granted share.
    devices: tuple[NodeDevice, ...] = ()  # The attached devices that the node offers.
    grants: tuple[Grant, ...] = ()  # What root has allowed the node's pods.

    UNSUPPORTED = {
        "config declaredFeatures features phase runtimeHandlers volumesAttached "
        "volumesInUse": "edgek does not report it",
        "daemonEndpoints": "it cannot be set, and reads as the setting api_port",
    }
    IGNORED: ClassVar[dict[str, Any]] = {"daemonEndpoints": (dict,)}


@frozen(kw_only=True)
class Node(Object):
    KIND = "Node"
    spec: NodeSpec = field(factory=NodeSpec)
    status: NodeStatus = field(factory=NodeStatus)

    def is_part_time(self) -> bool:
        return self.metadata.labels.get(PART_TIME) == "true"

    def grants(self, type: str) -> tuple[Grant, ...]:
        return tuple(grant for grant in self.status.grants if grant.type == type)

    def grant(self, type: str, name: str = "") -> Grant | None:
        return next((grant for grant in self.grants(type) if grant.name == name), None)


def is_placement_news(new: Object | None, old: Object | None) -> bool:
    """Return whether a Node has changed only in what decides where pods and their data can go.

    That is its reports on storage and images, its cordon and taints, and people's own labels and
    annotations. Routes and certificates depend on none of them."""
    if not (isinstance(new, Node) and isinstance(old, Node)) or new == old:
        return False
    return _without_placement(new) == _without_placement(old)


def _without_placement(node: Node) -> Node:
    meta = evolve(
        node.metadata,
        resource_version=None,
        generation=None,
        labels=_reserved(node.metadata.labels),
        annotations=_reserved(node.metadata.annotations),
    )
    spec = evolve(node.spec, unschedulable=None, taints=())
    status = evolve(node.status, storage=(), volumes=(), images=(), image_store=None)
    return evolve(node, metadata=meta, spec=spec, status=status)


def _reserved(entries: Mapping[str, str]) -> dict[str, str]:
    return {k: v for k, v in entries.items() if "edgek.dev/" in k or "kubernetes.io/" in k}


def _validate(found: Findings, node: Node) -> None:
    taints = [(f"spec.taints[{n}]", taint) for n, taint in enumerate(node.spec.taints)]
    found.unique(((at, (t.key, t.effect)) for at, t in taints), "key with this effect")
    for at, taint in taints:
        found.valid(f"{at}.key", taint.key, qualified_problem)
        found.one_of(f"{at}.effect", taint.effect, EFFECTS)


def _unreached(node: Node) -> tuple[str, ...]:
    failed = get_condition(node.status.conditions, AGENT_REACHES_PEERS)
    return tuple(failed.facts) if failed else ()


KIND = Kind(
    Node,
    short=("no",),
    namespaced=False,
    allocation=("spec.podCIDR", "spec.podCIDRs"),
    validate=_validate,
    indexes={
        "podCIDR": lambda node: filter(None, (node.spec.pod_cidr,)),
        UNREACHED_INDEX: _unreached,
    },
)
