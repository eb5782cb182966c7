"""Pod (v1): its status and its rules. Its spec is in `podspec`, because templates share it."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime

from edgek.api import parsed_texts
from edgek.api.container import Container, ResourceRequirements
from edgek.api.kind import Kind
from edgek.api.kinds.job import NAME_LABELS, SLOT
from edgek.api.machinery import fields
from edgek.api.machinery.indexes import all_labels
from edgek.api.machinery.rules import Findings, subdomain_problem
from edgek.api.meta import Condition, Object, StrMap, always, merged, wire
from edgek.api.podspec import defaults, options
from edgek.api.podspec.spec import PodSpec, map_containers
from edgek.api.podspec.validation import ONLY_IN_JOBS, pod_spec
from edgek.api.volume import Volume
from edgek.util.classes import evolve, field, frozen

STOPPED = "Stopped"  # reason of an end and of a status: `stop` has ended it, and kept the pod
CONFIG_CURRENT = "edgek.dev/ConfigCurrent"  # Only False: a container runs on older values.
DEVICES_ACCESSIBLE = "edgek.dev/DevicesAccessible"  # A pod has it only while it is False.
DEVICES_ATTACHED = "edgek.dev/DevicesAttached"  # Likewise: a container lacks a device.
DEVICES_CURRENT = "edgek.dev/DevicesCurrent"  # Likewise: its /dev lacks a granted device.
# Only False: a container cannot write to a host path whose ids are not mapped. The facts have the
# message of each container.
FOLDERS_WRITABLE = "edgek.dev/FoldersWritable"
# A pod has this condition only while it is False: its host cannot enforce the pod's limits.
LIMITS_ENFORCED = "edgek.dev/LimitsEnforced"
PORTS_FREE = "edgek.dev/PortsFree"  # Only False: one of its host ports is in use.
# A ready pod has it only while a port that it publishes, or that its Services need, is closed.
PORTS_OPEN = "edgek.dev/PortsOpen"
# Only False: a probe has kept a container unready for a while. The message has the probe's answer.
PROBES_PASSING = "edgek.dev/ProbesPassing"
PROBE_REJECTED = "Rejected"  # its reason if a lasting answer blames the probe, as HTTP 404 does
PROBE_NOT_RUN = "CannotRun"  # its reason if edgek cannot run a probe, even of a ready container
# Only on probation: whether a service without a health check listens where its old version did.
LISTENING = "edgek.dev/Listening"
# On a restored workload: a line for each host folder that its backup lacked.
RESTORED_WITHOUT = "edgek.dev/restored-without"
HEALTHY = "edgek.dev/Healthy"  # Only False: Docker would call a container unhealthy.
VOLUMES_KEPT = "edgek.dev/ImageVolumesKept"  # Only False: nothing is mounted at an image's VOLUME.
# A pod has this condition beside VOLUMES_KEPT. Its message is data: one such path on each line.
UNKEPT_PATHS = "edgek.dev/UnkeptPaths"


def unkept_message(container: str, paths: list[str]) -> str:
    """Return the warning about VOLUMEs that are not kept."""
    return (
        f"what container {container} writes to {', '.join(paths)!a}, a VOLUME of its image, is "
        "lost when it is recreated; to keep it, list the path under the service's volumes"
    )


def unkept_paths(messages: dict[str, str]) -> list[str]:
    """Return the VOLUMEs that a pod does not keep, given its conditions' messages by type."""
    if UNKEPT_PATHS in messages:
        return messages[UNKEPT_PATHS].splitlines()
    return parsed_texts.unkept_paths(messages.get(VOLUMES_KEPT, ""))


@frozen(kw_only=True)
class ContainerStateWaiting:
    reason: str | None = None
    message: str | None = None
    facts: StrMap = field(factory=dict)  # What the message says, for members. Answers omit it.

    def fact(self, name: str) -> str:
        """Return a fact, such as the "cause", or ""."""
        facts = self.facts or parsed_texts.facts_of_waiting(self.message or "")
        return facts.get(name, "")


@frozen(kw_only=True)
class ContainerStateRunning:
    started_at: datetime | None = None


@frozen(kw_only=True)
class ContainerStateTerminated:
    exit_code: int = always(0)
    signal: int | None = None
    reason: str | None = None  # Completed, Error, OOMKilled, ContainerCannotRun, ...
    message: str | None = None
    started_at: datetime | None = None
    finished_at: datetime | None = None
    container_id: str | None = wire("containerID")
    facts: StrMap = field(factory=dict)  # What the message says, for members. Answers omit it.


@frozen(kw_only=True)
class ContainerState:
    waiting: ContainerStateWaiting | None = None
    running: ContainerStateRunning | None = None
    terminated: ContainerStateTerminated | None = None


@frozen(kw_only=True)
class ContainerStatus:
    name: str
    state: ContainerState = field(factory=ContainerState)
    last_state: ContainerState = field(factory=ContainerState)
    ready: bool = always(False)
    restart_count: int = always(0)
    image: str = always("")
    image_id: str = field(default="", metadata={"wire": "imageID", "always": True})
    container_id: str | None = wire("containerID")
    started: bool | None = None

    UNSUPPORTED = {
        "allocatedResources allocatedResourcesStatus resources stopSignal user volumeMounts": (
            "edgek does not report it"
        ),
    }


@frozen(kw_only=True)
class PodIP:
    ip: str


@frozen(kw_only=True)
class HostIP:
    ip: str


@frozen(kw_only=True)
class PodStatus:
    phase: str | None = None  # Pending, Running, Succeeded, Failed, Unknown
    conditions: tuple[Condition, ...] = ()
    message: str | None = None
    reason: str | None = None
    nominated_node_name: str | None = None  # the host that is kept for it while it waits its turn
    host_ip: str | None = wire("hostIP")
    host_ips: tuple[HostIP, ...] = merged("ip", wire="hostIPs")
    pod_ip: str | None = wire("podIP")
    pod_ips: tuple[PodIP, ...] = merged("ip", wire="podIPs")
    start_time: datetime | None = None
    init_container_statuses: tuple[ContainerStatus, ...] = ()
    container_statuses: tuple[ContainerStatus, ...] = ()
    ephemeral_container_statuses: tuple[ContainerStatus, ...] = ()
    qos_class: str | None = None

    UNSUPPORTED = {
        "allocatedResources extendedResourceClaimStatus nodeAllocatableResourceClaimStatuses "
        "observedGeneration resize resourceClaimStatuses resources "
        "volumeHealth": "edgek does not report it",
    }

    @property
    def every_container(self) -> tuple[ContainerStatus, ...]:
        """Returns the statuses of all containers in start order."""
        return (
            *self.init_container_statuses,
            *self.container_statuses,
            *self.ephemeral_container_statuses,
        )


@frozen(kw_only=True)
class Pod(Object):
    KIND = "Pod"
    spec: PodSpec = field(factory=PodSpec)
    status: PodStatus = field(factory=PodStatus)

    def claim_name(self, volume: Volume) -> str:
        """Return the name of the claim behind one of its volumes, or "" if there is none."""
        if volume.ephemeral is not None:
            return f"{self.metadata.name}-{volume.name}"
        source = volume.persistent_volume_claim
        return source.claim_name if source is not None else ""

    def claim_names(self) -> list[str]:
        return [name for volume in self.spec.volumes if (name := self.claim_name(volume))]


def _default(pod: Pod) -> Pod:
    spec = defaults.pod_spec(pod.spec)
    return evolve(pod, spec=map_containers(spec, _requests_from_limits))


def _requests_from_limits(c: Container) -> Container:
    missing = {k: v for k, v in c.resources.limits.items() if k not in c.resources.requests}
    if not missing:
        return c
    requests = {**c.resources.requests, **missing}
    return evolve(c, resources=ResourceRequirements(limits=c.resources.limits, requests=requests))


def _validate(found: Findings, pod: Pod) -> None:
    pod_spec(found, "spec", pod.spec)
    if pod.spec.results is not None:
        parts = (pod.spec.results.folder or "").split("/")
        if len(parts) != 2 or any(map(subdomain_problem, parts)):
            found.forbidden("spec.results", ONLY_IN_JOBS, "run the pod as a Job")
    for n, volume in enumerate(pod.spec.volumes):
        if volume.inputs is not None and volume.inputs.path is not None:
            found.forbidden(f"spec.volumes[{n}].inputs", ONLY_IN_JOBS, "run the pod as a Job")
    options.validate(found, "metadata.annotations", pod.metadata.annotations, pod.spec)


def _validate_update(found: Findings, old: Pod, new: Pod) -> None:
    """Allows only new images, added tolerations and a lower activeDeadlineSeconds."""
    had, wanted = old.spec.active_deadline_seconds, new.spec.active_deadline_seconds
    if had is not None and (wanted is None or wanted > had):
        found.bad("spec.activeDeadlineSeconds", f"may only be lowered (it is {had})")
    before, after = _fixed(old.spec), _fixed(new.spec)
    if after.node_name is None:
        after = evolve(after, node_name=before.node_name)
    if not after.ephemeral_containers:  # manifests never list them
        after = evolve(after, ephemeral_containers=before.ephemeral_containers)
    if new.spec.tolerations[: len(old.spec.tolerations)] != old.spec.tolerations:
        found.forbidden("spec.tolerations", "may only be added to")
    for name in fields.changed(before, after):
        found.forbidden(
            f"spec.{name}",
            "cannot be changed in a pod (you can change images and add tolerations)",
            "delete the pod, or change the template of its owner",
            code="Immutable",
        )


def _fixed(spec: PodSpec) -> PodSpec:
    """Returns the spec without the fields that may change."""
    return evolve(
        map_containers(spec, lambda container: evolve(container, image=None)),
        tolerations=(),
        active_deadline_seconds=None,
        enable_service_links=None,  # 2026.12.0 stored false where a manifest said true.
    )


def _pending_with_affinity(pod: Pod) -> Iterator[str]:
    """Files under "" each unscheduled pod whose placement may depend on other pods."""
    spec = pod.spec
    if not spec.node_name and (spec.affinity is not None or spec.topology_spread_constraints):
        yield ""


def _if_waiting(pod: Pod) -> Iterator[str]:
    """Files under "" each pod that has no node and has not ended."""
    if not pod.spec.node_name and pod.status.phase not in ("Succeeded", "Failed"):
        yield ""


def _owners_if_bound(pod: Pod) -> Iterator[str]:
    """Finds a workload's bound pods without going through those that wait."""
    if pod.spec.node_name and not _is_counted(pod):
        yield from (ref.uid for ref in pod.metadata.owner_references)


def _is_counted(pod: Pod) -> bool:
    """Return whether this is a pod that has ended by itself, and that its Job only keeps."""
    meta, status = pod.metadata, pod.status
    if status.phase not in ("Succeeded", "Failed") or status.reason or meta.finalizers:
        return False
    ref = meta.controller_ref()
    return ref is not None and ref.kind == "Job" and meta.labels.get(NAME_LABELS[0]) == ref.name


def _job_if_uncounted(pod: Pod) -> Iterator[str]:
    """Finds a Job's pods without going through the thousands that it only keeps. Files under ""
    a pod that some Job has made, and that has no controller."""
    ref = pod.metadata.controller_ref()
    if ref is None:
        if SLOT in pod.metadata.annotations:
            yield ""
    elif ref.kind == "Job" and not _is_counted(pod):
        yield ref.uid


def _node_unless_ended(pod: Pod) -> Iterator[str]:
    """A stopped pod is included, because it may be about to run again."""
    has_ended = pod.status.phase in ("Succeeded", "Failed") and pod.status.reason != STOPPED
    if pod.spec.node_name and not has_ended:
        yield pod.spec.node_name


def _claim_for_results(pod: Pod) -> Iterator[str]:
    if pod.spec.results is not None:
        yield f"{pod.metadata.namespace}/{pod.spec.results.claim_name}"


KIND = Kind(
    Pod,
    short=("po",),
    binding=("spec.nodeName",),
    allocation=("status.podIP", "status.podIPs"),
    categories=("all",),
    default=_default,
    validate=_validate,
    validate_update=_validate_update,
    indexes={
        "label": all_labels,
        "node": lambda pod: (pod.spec.node_name or "",),
        "address": lambda pod: filter(None, (pod.status.pod_ip,)),
        "claim": lambda pod: (f"{pod.metadata.namespace}/{name}" for name in pod.claim_names()),
        "waiting": _if_waiting,
        "uncounted": _job_if_uncounted,
        "nodeUnlessEnded": _node_unless_ended,
        "boundOwner": _owners_if_bound,
        "results": _claim_for_results,
        "pendingWithAffinity": _pending_with_affinity,
    },
)
