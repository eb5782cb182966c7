"""PodSpec and PodTemplateSpec, which a Pod shares with every kind that creates pods."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, ClassVar

from edgek.api.affinity import Affinity, TopologySpreadConstraint
from edgek.api.container import Container, EphemeralContainer, PodSecurityContext
from edgek.api.meta import ObjectMeta, StrMap, merged, wire
from edgek.api.volume import ServiceAccountTokenProjection, Volume
from edgek.util.classes import evolve, field, frozen

DEFAULT_ACCOUNT = "default"  # This ServiceAccount exists in every namespace.


@frozen(kw_only=True)
class Toleration:
    key: str | None = None
    operator: str | None = None  # Exists, Equal
    value: str | None = None
    effect: str | None = None
    toleration_seconds: int | None = None


@frozen(kw_only=True)
class LocalObjectReference:
    name: str


@frozen(kw_only=True)
class HostAlias:
    """A line of the pod's hosts file."""

    ip: str
    hostnames: tuple[str, ...] = ()


@frozen(kw_only=True)
class PodDNSConfigOption:
    name: str
    value: str | None = None


@frozen(kw_only=True)
class PodDNSConfig:
    """Added to what dnsPolicy gives."""

    nameservers: tuple[str, ...] = ()
    searches: tuple[str, ...] = ()
    options: tuple[PodDNSConfigOption, ...] = ()


@frozen(kw_only=True)
class Results:
    """Only in a Job: each pod ends by copying a volume's files and its log into a claim."""

    volume: str  # the name of an emptyDir on disk
    claim_name: str  # If the claim is missing, it is created on a full-time host.
    folder: str | None = None  # The Job sets it in each pod: where in the claim the files go.


@frozen(kw_only=True)
class PodSpec:
    containers: tuple[Container, ...] = merged("name")
    init_containers: tuple[Container, ...] = merged("name")
    # Added only through the pods/ephemeralcontainers subresource.
    ephemeral_containers: tuple[EphemeralContainer, ...] = merged("name")
    volumes: tuple[Volume, ...] = merged("name", strategy="retainKeys")
    image_pull_secrets: tuple[LocalObjectReference, ...] = merged("name")
    restart_policy: str | None = None  # Always, OnFailure, Never
    termination_grace_period_seconds: int | None = None
    active_deadline_seconds: int | None = None  # It counts from status.startTime.
    share_process_namespace: bool | None = None
    host_pid: bool | None = wire("hostPID")  # The node needs the grant host-pid.
    dns_policy: str | None = None  # ClusterFirst, ClusterFirstWithHostNet, Default, None
    dns_config: PodDNSConfig | None = None
    host_aliases: tuple[HostAlias, ...] = merged("ip")
    host_network: bool | None = None  # The node needs the grant `host-network`.
    node_selector: StrMap = field(factory=dict)
    node_name: str | None = None
    tolerations: tuple[Toleration, ...] = ()
    affinity: Affinity | None = None
    topology_spread_constraints: tuple[TopologySpreadConstraint, ...] = merged("topologyKey")
    runtime_class_name: str | None = None
    priority_class_name: str | None = None
    preemption_policy: str | None = None  # PreemptLowerPriority, Never
    scheduler_name: str | None = None  # accepted only as "default-scheduler"
    enable_service_links: bool | None = None  # Unlike in Kubernetes, the default is false.
    service_account_name: str | None = None  # "default" is stored as unset.
    service_account: str | None = None  # It is stored as serviceAccountName.
    # The default is the ServiceAccount's value, and then whether the pod names a ServiceAccount.
    automount_service_account_token: bool | None = None
    hostname: str | None = None
    subdomain: str | None = None
    set_hostname_as_fqdn: bool | None = wire("setHostnameAsFQDN")
    security_context: PodSecurityContext | None = None
    results: Results | None = None  # Kubernetes does not have this field.

    UNSUPPORTED = {
        "evictionResponders": "pods are evicted through their eviction subresource (edgek drain)",
        "hostIPC": "pods cannot share the node's IPC namespace",
        "hostUsers": (
            "all pods share one range of ids, in which root is the agent's user; remove it, and "
            "set securityContext.runAsUser to an id that no other pod has"
        ),
        "hostnameOverride": "use hostname",
        "os": "nodes run Linux",
        "overhead": "add the overhead to the requests of the pod's containers",
        "priority": "use priorityClassName",
        "readinessGates": "a pod is ready when its containers are",
        "resourceClaims": "there are no resource claims; request devices in resources.limits",
        "resources": "set resources on each container",
        "schedulingGates schedulingGroup": (
            "the scheduler places each pod on its own, without gates or groups"
        ),
    }
    IGNORED: ClassVar[dict[str, Any]] = {
        "evictionResponders": ([],),
        "hostIPC": (False,),
        "hostUsers": (True,),
        "os": ({"name": "linux"},),
        "priority": (0,),
        "readinessGates": ([],),
        "resourceClaims": ([],),
        "resources": ({},),
        "schedulingGates": ([],),
    }

    @property
    def sees_host(self) -> bool:
        """Whether it asks for the host's processes, mounts or files."""
        mounts = (m.follows_host for c in self.every_container for m in c.volume_mounts)
        return bool(self.host_pid) or any(v.host_path for v in self.volumes) or any(mounts)

    @property
    def account_name(self) -> str:
        return self.service_account_name or DEFAULT_ACCOUNT

    @property
    def projected_tokens(self) -> tuple[ServiceAccountTokenProjection, ...]:
        parts = (part for v in self.volumes if v.projected for part in v.projected.sources)
        return tuple(p.service_account_token for p in parts if p.service_account_token)

    @property
    def hard_spread(self) -> tuple[TopologySpreadConstraint, ...]:
        every = self.topology_spread_constraints
        return tuple(c for c in every if c.when_unsatisfiable == "DoNotSchedule")

    @property
    def every_container(self) -> tuple[Container, ...]:
        """Returns all containers in start order."""
        return (*self.init_containers, *self.containers, *self.ephemeral_containers)


@frozen(kw_only=True)
class PodTemplateSpec:
    metadata: ObjectMeta = field(factory=ObjectMeta)
    spec: PodSpec = field(factory=PodSpec)


def map_containers(spec: PodSpec, change: Callable[[Container], Container]) -> PodSpec:
    """Returns the spec with each regular and each init container changed."""
    regular, init = map(change, spec.containers), map(change, spec.init_containers)
    return evolve(spec, containers=tuple(regular), init_containers=tuple(init))
