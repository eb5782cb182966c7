"""Builds the request bodies that create Podman pods and containers.

A pod is named `edgek_<namespace>_<pod>_<uid8>` and a container `..._<container>_<attempt>`. The
names are deterministic, so repeating a creation whose reply was lost cannot create a duplicate.
Labels hold what a later agent needs for adoption. The infra container inherits the pod's labels, so
one container listing shows everything.

Source: libpod's SpecGenerator and PodSpecGenerator (Podman 4.3.1, pkg/specgen).
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from edgek.api.container import Container
from edgek.api.pod import Pod
from edgek.api.podspec.options import DOCKER_DEFAULTS, entries
from edgek.host.mounts.etc_files import kernel_name
from edgek.host.mounts.model import Mount
from edgek.host.mounts.variables.expansion import expand
from edgek.host.runtime.ids import Ids
from edgek.host.runtime.model import ContainerKind, Image
from edgek.host.runtime.podman.security_context import Allowed, confine, sysctls
from edgek.util.classes import field, frozen

LABEL = "io.edgek."
CLUSTER = LABEL + "cluster"
NAMESPACE = LABEL + "namespace"
POD = LABEL + "pod"
UID = LABEL + "uid"
CONTAINER = LABEL + "container"
ATTEMPT = LABEL + "attempt"
KIND = LABEL + "kind"
CRASHES = LABEL + "crashes"  # consecutive short runs before this attempt
ADDRESS = LABEL + "address"  # the pod's; the infra container may be created before it is known
SIGNAL = LABEL + "stop-signal"
FENCED = LABEL + "fenced"  # its lease identity, in case the pod is not in the store
DEVICES = LABEL + "devices"  # comma-separated paths of the devices that it holds
IMAGE = LABEL + "image"  # the name in the manifest; Podman is given the image id
HEALTH = LABEL + "healthcheck"  # its image's, as JSON
FINISHES = LABEL + "finishes"  # on a pod that does not run again once it is stopped
ORIGIN = LABEL + "origin"  # whose its logs are, in case the pod is not in the store
UNENFORCED = LABEL + "unenforced"  # space-separated limits that it was created without

CPU_PERIOD_US = 100_000  # the kernel's and Kubernetes' default CFS period
CPU_SHARES_MIN = 2  # the kernel's minimum
MEMORY_BYTES_MIN = 6 << 20  # crun cannot start a container with less
TERMINATION_PATH = "/dev/termination-log"
SHM = "/dev/shm"


def pod_name(pod: Pod) -> str:
    meta = pod.metadata
    return f"edgek_{meta.namespace}_{meta.name}_{(meta.uid or '')[:8]}"


def container_name(pod: Pod, name: str, attempt: int) -> str:
    return f"{pod_name(pod)}_{name}_{attempt}"


def pod_payload(
    pod: Pod, *, cluster: str, domain: str, node: str, ids: Ids | None = None
) -> dict[str, Any]:
    """Return the body of `POST /libpod/pods/create`. edgek sets up the network itself. Raises
    ConfigError if the hostname is too long."""
    host_network = bool(pod.spec.host_network)
    processes = ["pid"] if pod.spec.share_process_namespace else []
    labels = _labels(pod, cluster) | {KIND: ContainerKind.INFRA.value}
    if pod.spec.restart_policy in ("Never", "OnFailure"):
        labels[FINISHES] = "true"
    return {
        "name": pod_name(pod),
        "hostname": node if host_network else kernel_name(pod, domain),
        "netns": {"nsmode": "host" if host_network else "none"},
        "shared_namespaces": ["net", "ipc", "uts", *processes],
        "infra_name": pod_name(pod) + "-infra",
        "labels": labels,
        "exit_policy": "continue",
        **(_own_users(ids) if pod.spec.host_pid and ids is not None else {}),
    }


def _own_users(ids: Ids) -> dict[str, Any]:
    """Give the pod a user namespace below Podman's, with the same ids. The kernel then denies it
    /proc/PID/root and ptrace for Podman and for other pods, whatever its capabilities."""
    maps = {
        name: [{"container_id": 0, "host_id": 0, "size": known.highest + 1}]
        for name, known in (("UIDMap", ids.users), ("GIDMap", ids.groups))
    }
    return {"userns": {"nsmode": "private"}, "idmappings": maps}


@frozen(kw_only=True)
class ContainerInputs:
    """What a container's request body depends on besides the pod."""

    cluster: str
    sandbox: str  # Podman pod id
    address: str
    image: Image
    stop_signal: int
    env: Mapping[str, str]
    mounts: Sequence[Mount]
    log_path: Path
    log_bytes_max: int
    termination_file: Path | None  # on the host; None: the container gets none
    controllers: frozenset[str]  # cgroup controllers available for limits
    is_cgroup_v2: bool = False
    makes_cgroups: bool = False  # as in `Info`
    devices: Sequence[str] = ()  # paths on the host, the same inside
    held: Sequence[str] = ()  # all names of its devices, including those that are mounts
    target: str = ""  # id of the container whose processes an ephemeral one sees
    cgroup_parent: str = ""  # "": Podman chooses
    pids_max: int  # processes and threads of the container
    allowed: Allowed = field(factory=Allowed)
    fenced: str = ""  # its lease identity, if it is fenced
    ids: Ids | None = None  # of the pod's user namespace; None: not known
    keeps_log: bool = True
    origin: str = ""
    shm: Path | None = None  # where Podman has mounted the pod's /dev/shm


def container_payload(
    pod: Pod,
    container: Container,
    kind: ContainerKind,
    attempt: int,
    crashes: int,
    inputs: ContainerInputs,
) -> dict[str, Any]:
    """Return the body of `POST /libpod/containers/create`. Raises ConfigError if the container's
    security context is not allowed."""
    payload: dict[str, Any] = {
        "name": container_name(pod, container.name, attempt),
        "pod": inputs.sandbox,
        "image": inputs.image.id,
        "env": dict(inputs.env),
        "labels": _container_labels(pod, container, kind, attempt, crashes, inputs),
        "mounts": [_mount(m, bool(pod.spec.host_pid)) for m in _mounts(container, inputs)],
        "use_image_hosts": True,  # /etc/hosts is a mount of ours
        "restart_policy": "no",  # edgek restarts, with its own back-off
        "healthconfig": {"Test": ["NONE"]},  # edgek probes; an image's own check would cost execs
        "stop_timeout": 0,  # edgek has waited the grace period before it asks Podman for anything
        **confine(pod, container, inputs.image, inputs.allowed),
        # Set with each container, so that they also reach a sandbox that an older agent made.
        "sysctl": sysctls(pod, inputs.ids),
        "log_configuration": {
            "driver": "k8s-file",
            "path": str(inputs.log_path),
            "size": inputs.log_bytes_max,
        },
    }
    if not inputs.keeps_log:
        payload["log_configuration"] = {"driver": "none"}
    taken = {mount.destination.rstrip("/") for mount in inputs.mounts} & {"/dev", SHM}
    if inputs.shm and "read_only_filesystem" in payload and not taken:
        # Podman 5 makes its own mount read-only too, or else /tmp and /run writable.
        payload["mounts"].append(shm_mount(inputs.shm))
    if container.command:
        payload["entrypoint"] = [expand(arg, inputs.env) for arg in container.command]
    if container.args:
        payload["command"] = [expand(arg, inputs.env) for arg in container.args]
    if container.working_dir:
        payload["work_dir"] = container.working_dir
        payload["create_working_dir"] = True  # as Kubernetes' runtimes, where the image has none
    if inputs.devices:
        payload["devices"] = [{"path": path} for path in inputs.devices]
        if "groups" not in payload:  # access usually comes from a host group, such as dialout
            payload["annotations"] = {"run.oci.keep_original_groups": "1"}
    if inputs.cgroup_parent:
        payload["cgroup_parent"] = inputs.cgroup_parent
    if pod.spec.host_pid:
        payload["pidns"] = {"nsmode": "host"}
    elif inputs.target:  # share the target container's pid namespace
        payload["pidns"] = {"nsmode": "container", "value": inputs.target}
    if container.tty:
        payload["terminal"] = True
    if container.stdin:
        payload["stdin"] = True
    limits = resource_limits(container, inputs.controllers, inputs.pids_max)
    if _ends_whole(pod, container, inputs, has_limit="memory" in limits):
        limits["unified"] = {"memory.oom.group": "1"}
    if limits:
        payload["resource_limits"] = limits
    return payload


def _ends_whole(
    pod: Pod, container: Container, inputs: ContainerInputs, *, has_limit: bool
) -> bool:
    """Return whether an OOM kill of one process ends all of the container, as in Kubernetes.
    Otherwise a script whose child was killed could exit with 0. Docker kills only that process."""
    is_as_docker = (container.name,) in entries(pod.metadata.annotations, DOCKER_DEFAULTS)
    has_own_cgroup = inputs.makes_cgroups or has_limit
    can = inputs.is_cgroup_v2 and "memory" in inputs.controllers and has_own_cgroup
    return can and not is_as_docker


def shm_mount(source: Path) -> dict[str, Any]:
    options = ["bind", "rw", "nosuid", "nodev", "noexec"]
    return {"type": "bind", "source": str(source), "destination": SHM, "options": options}


def _container_labels(
    pod: Pod,
    container: Container,
    kind: ContainerKind,
    attempt: int,
    crashes: int,
    inputs: ContainerInputs,
) -> dict[str, str]:
    """Return what a later agent needs to adopt the container."""
    labels = _labels(pod, inputs.cluster) | {
        KIND: kind.value,
        ADDRESS: inputs.address,
        CONTAINER: container.name,
        ATTEMPT: str(attempt),
        CRASHES: str(crashes),
        SIGNAL: str(inputs.stop_signal),
        IMAGE: container.image or "",
    }
    optional = {
        ORIGIN: inputs.origin,
        HEALTH: inputs.image.health,
        FENCED: inputs.fenced,
        DEVICES: ",".join(inputs.held),
        UNENFORCED: " ".join(unenforced(container, inputs.controllers)),
    }
    return labels | {name: value for name, value in optional.items() if value}


def resource_limits(
    container: Container, controllers: frozenset[str], pids_max: int
) -> dict[str, Any]:
    """Return the OCI resources. Limits whose cgroup controller is missing are left out so that the
    pod can still run; a pod condition reports this."""
    out: dict[str, Any] = {}
    limits = {name: v for name, v in container.resources.limits.items() if v.value}  # 0 is none
    requests = container.resources.requests
    cpu: dict[str, int] = {}
    asked = requests.get("cpu") or limits.get("cpu")
    if asked is not None:
        cpu["shares"] = max(CPU_SHARES_MIN, asked.milli * 1024 // 1000)
    if "cpu" in limits:
        cpu["period"] = CPU_PERIOD_US
        cpu["quota"] = max(1000, limits["cpu"].milli * CPU_PERIOD_US // 1000)  # at least 1 ms
    if cpu and "cpu" in controllers:
        out["cpu"] = cpu
    if "memory" in limits and "memory" in controllers:
        size = max(MEMORY_BYTES_MIN, int(limits["memory"]))
        out["memory"] = {"limit": size, "swap": size}  # as Kubernetes: a limited pod does not swap
    if "pids" in controllers:
        asked = limits.get("pids")
        out["pids"] = {"limit": pids_max if asked is None else min(pids_max, int(asked))}
    return out


def unenforced(container: Container, controllers: frozenset[str]) -> tuple[str, ...]:
    """Return the container's cpu and memory limits for which this host has no controller."""
    limits = container.resources.limits
    lacking = (name for name in ("cpu", "memory") if name not in controllers)
    return tuple(name for name in lacking if name in limits and limits[name].value)


# --- helpers -------------------------------------------------------------------------------


def _labels(pod: Pod, cluster: str) -> dict[str, str]:
    meta = pod.metadata
    return {
        CLUSTER: cluster,
        NAMESPACE: meta.namespace or "",
        POD: meta.name,
        UID: meta.uid or "",
    }


def _mounts(container: Container, inputs: ContainerInputs) -> list[Mount]:
    """Return a container's mounts. One with the host's /dev has no /dev/termination-log."""
    path = container.termination_message_path or TERMINATION_PATH
    # Only root could create the mount point in the host's /dev.
    has_dev = any(m.host_path and m.destination.rstrip("/") == "/dev" for m in inputs.mounts)
    if inputs.termination_file is None or (has_dev and path.startswith("/dev/")):
        return list(inputs.mounts)
    return [*inputs.mounts, Mount(path, inputs.termination_file, False)]


def _mount(mount: Mount, host_pid: bool) -> dict[str, Any]:
    if mount.own_proc and not host_pid:
        options = ["ro", "nosuid", "nodev", "noexec"]
        return {
            "type": "proc",
            "source": "proc",
            "destination": mount.destination,
            "options": options,
        }
    mode = "ro" if mount.read_only else "rw"
    # With "z" Podman gives the files the SELinux label that containers share; without SELinux it
    # does nothing. "Z" would let a privileged container take a volume from the rest of its pod.
    label = [] if mount.host_path else ["z"]
    propagation = "rslave" if mount.follows_host else "rprivate"
    return {
        "type": "bind",
        "source": str(mount.source),
        "destination": mount.destination,
        "options": ["rbind", propagation, mode, *mount.restrictions, *label],
    }
