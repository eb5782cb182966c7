"""Lists what the objects of a project need of the host. Pure."""

from __future__ import annotations

import posixpath
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from edgek.api.document import Doc
from edgek.api.kinds.persistentvolumeclaim import FOLDER
from edgek.api.podspec.validation_security import DOCKER_CAPABILITIES, capability
from edgek.api.share import nfs_source

# The kinds of needs. Records store them.
READ, VARIABLE, NAME, FILE, OUTPUT = "read", "variable", "name", "file", "output"
MOUNT, MOUNT_READ_ONLY, SETTING = "mount", "mount-read-only", "setting"
_PHRASES = {
    READ: "read {}",
    VARIABLE: "use the variable {} of your environment",
    NAME: "act as the project {}",
    FILE: "use {}, which is new or changed",
    OUTPUT: "use the objects built from {}, which are new or changed",
    MOUNT: "mount {}",
    MOUNT_READ_ONLY: "mount {} read-only",
    SETTING: "run a service with {}",
}
_PLAIN_RESOURCES = {"cpu", "memory", "ephemeral-storage"}
_GRANTED = {"host-network": "hostNetwork", "host-pid": "hostPID", "privileged": "privileged: true"}


class HostNeed(NamedTuple):
    """Something that a person can agree to. With a `digest`, that holds only for this content."""

    kind: str
    subject: str
    digest: str = ""

    def __str__(self) -> str:
        return _PHRASES[self.kind].format(self.subject)


class Mount(NamedTuple):
    path: str  # on the host
    is_writable: bool

    def need(self) -> HostNeed:
        """Return this mount as something that a person can agree to."""
        return HostNeed(MOUNT if self.is_writable else MOUNT_READ_ONLY, self.path)


def pod_of(doc: Doc) -> Doc:
    """Return the pod spec of a pod or workload, or an empty one for another object."""
    spec = doc.get("spec") or {}
    for key in ("jobTemplate", "template"):
        spec = spec[key]["spec"] if key in spec else spec
    return spec if "containers" in spec else {}


def claim_paths(docs: Sequence[Doc]) -> dict[str, str]:
    """Return the host path of each claim that has one, by NAMESPACE/NAME."""
    volumes = {d["metadata"]["name"]: d["spec"] for d in docs if d["kind"] == "PersistentVolume"}
    found = {}
    for claim in (doc for doc in docs if doc["kind"] == "PersistentVolumeClaim"):
        meta = claim["metadata"]
        volume = volumes.get(claim["spec"].get("volumeName"), {})
        source = volume.get("hostPath") or volume.get("local") or {}
        marks = meta.get("annotations") or {}
        path = marks.get(FOLDER) or source.get("path")
        if path:
            found[f"{meta['namespace']}/{meta['name']}"] = path
    return found


def mounts(docs: Iterable[Doc], claims: dict[str, str]) -> Iterator[Mount]:
    """Yield the host paths and devices that containers mount. `claims` is from `claim_paths`."""
    for doc in docs:
        pod = pod_of(doc)
        paths = {}
        for volume in pod.get("volumes", ()):
            if "hostPath" in volume:
                paths[volume["name"]] = volume["hostPath"]["path"]
            elif claim := volume.get("persistentVolumeClaim"):
                key = f"{doc['metadata']['namespace']}/{claim['claimName']}"
                paths[volume["name"]] = claims.get(key)
        for mount in (m for each in _containers(pod) for m in each.get("volumeMounts", ())):
            if top := paths.get(mount["name"]):
                path = posixpath.normpath(posixpath.join(top, mount.get("subPath", "")))
                yield Mount(path, not mount.get("readOnly"))


def settings(pods: Iterable[Doc]) -> set[HostNeed]:
    """Return each access to the host, other than a mount, that a Compose file can ask for."""
    return {HostNeed(SETTING, setting) for pod in pods for setting in _of_pod(pod)}


def addresses(docs: Iterable[Doc]) -> set[HostNeed]:
    """Return the addresses of the LAN that `x-edgek.address` asks for."""
    asked = (doc["spec"].get("loadBalancerIP") for doc in docs if doc["kind"] == "Service")
    return {HostNeed(SETTING, f"the address {address}") for address in asked if address}


def _containers(pod: Doc) -> list[Doc]:
    return [*pod.get("initContainers", ()), *pod.get("containers", ())]


def _of_pod(pod: Doc) -> Iterator[str]:
    """Yield each setting of a pod or its containers that gives access to the host."""
    yield from (key for key in ("hostNetwork", "hostPID") if pod.get(key))
    if runtime := pod.get("runtimeClassName"):
        yield f"runtime {runtime}"
    for sysctl in pod.get("securityContext", {}).get("sysctls", ()):
        yield f"sysctl {sysctl['name']}"
    for share in (volume["nfs"] for volume in pod.get("volumes", ()) if "nfs" in volume):
        yield f"nfs {share['server']}:{share['path']}:{'ro' if share.get('readOnly') else 'rw'}"
    for container in _containers(pod):
        yield from _of_container(container)


def _of_container(container: Doc) -> Iterator[str]:
    """Yield each setting of a container that gives access to the host."""
    context = container.get("securityContext", {})
    if context.get("privileged"):
        yield "privileged: true"
    if context.get("seccompProfile", {}).get("type") == "Unconfined":
        yield "seccomp:unconfined"
    added = set(map(capability, context.get("capabilities", {}).get("add", ())))
    yield from (f"capability {name}" for name in added - DOCKER_CAPABILITIES)
    yield from container.get("resources", {}).get("limits", {}).keys() - _PLAIN_RESOURCES
    for port in (port for port in container.get("ports", ()) if port.get("hostPort")):
        address = port.get("hostIP") or "0.0.0.0"
        yield f"port {address}:{port['hostPort']}/{port.get('protocol', 'TCP')}"


def asked_grants(pods: Sequence[Doc]) -> set[str]:
    """Return the grants without a path that the pod specs need, as arguments of `edgek host`."""
    subjects = {need.subject for need in settings(pods)}
    grants = {grant for grant, setting in _GRANTED.items() if setting in subjects}
    exports = (v["nfs"] for pod in pods for v in pod.get("volumes", ()) if "nfs" in v)
    return grants | {f"share {nfs_source(nfs['server'], nfs['path'])}" for nfs in exports}
