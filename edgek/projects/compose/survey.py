"""Gathers what a project already has in the cluster. Every source translates with the result."""

from __future__ import annotations

import posixpath
from collections.abc import Callable, Iterator, Mapping, Sequence

from edgek.api.document import Document, annotations_of
from edgek.api.grant import KEEPS
from edgek.api.kinds.persistentvolume import NODE, ONLY, PROVISIONED_BY
from edgek.api.kinds.persistentvolumeclaim import (
    FOLDER,
    FOLDER_NODE,
    FORMER_FOLDERS,
    IMAGE_VOLUME,
    LINKED,
)
from edgek.api.kinds.pod import unkept_paths
from edgek.api.podspec.options import COMPOSE_SERVICE
from edgek.api.stored.project_record import ADOPTION
from edgek.host.mounts import folders
from edgek.projects import stopping
from edgek.projects.compose.host import SOURCE, Held, Host, Mounted, Unkept

Lister = Callable[[str, str], Sequence[Document]]  # by kind and namespace, where "" means all


def host(docs: Lister, project: str, node: str = "") -> Host:
    """Return the state of a project. `node` is the one whose files the reader sees, or ""."""
    claims = docs("PersistentVolumeClaim", project)
    pods = docs("Pod", project)
    workloads = [
        doc for kind in ("Deployment", "Job") for doc in docs(kind, project) if _service_name(doc)
    ]
    granted = _granted_folders(docs, node) if node else ()
    containers = [
        container
        for workload in workloads
        for container in workload["spec"]["template"]["spec"]["containers"]
    ]
    return Host(
        has_folder_claims=bool(node),
        granted=granted,
        folders=folder_claims(docs, claims),
        claims={claim["metadata"]["name"] for claim in claims},
        half_adopted=[it["metadata"]["name"] for it in claims if ADOPTION in annotations_of(it)],
        runs=bool(pods),
        image_claims=_claimed_image_volumes(claims),
        unkept={volume for pod in pods for volume in _unkept_image_volumes(pod)},
        mounted=[mount for workload in workloads for mount in mounts_of(workload, pods)],
        images={container["image"] for container in containers},
        services=frozenset(container["name"] for container in containers),
        routed=_routed_ports(docs("Service", project)),
        middlewares={doc["metadata"]["name"] for doc in docs("Middleware", project)},
        tls_secrets={
            secret["metadata"]["name"]
            for secret in docs("Secret", project)
            if secret.get("type") == "kubernetes.io/tls"
        },
    )


def _service_name(doc: Document) -> str:
    """Return the Compose service that an object belongs to, or ""."""
    labels = doc["metadata"].get("labels") or {}
    return str(labels.get(COMPOSE_SERVICE, ""))


def _routed_ports(services: Sequence[Document]) -> dict[str, list[int]]:
    """Return, by Compose service, the ports that its routes lead to."""
    return {
        _service_name(service): [port["port"] for port in service["spec"].get("ports", ())]
        for service in services
        if service["metadata"]["name"] == f"{_service_name(service)}-routes"
    }


def _granted_folders(docs: Lister, node: str) -> tuple[str, ...]:
    """Return the node's folders that were granted with `--keep-owners`."""
    nodes = {doc["metadata"]["name"]: doc for doc in docs("Node", "")}
    return tuple(
        grant["name"]
        for grant in nodes.get(node, {}).get("status", {}).get("grants", ())
        if grant["type"] == folders.FOLDER and KEEPS in grant.get("options", ())
    )


def folder_claims(docs: Lister, claims: Sequence[Document]) -> dict[str, Held]:
    """Return the claims on folders, by the path that the Compose file has for each."""
    claims = [claim for claim in claims if {SOURCE, FOLDER} <= annotations_of(claim).keys()]
    if not claims:
        return {}
    volumes = {volume["metadata"]["name"]: volume for volume in docs("PersistentVolume", "")}
    return {annotations_of(claim)[SOURCE]: locate(claim, volumes) for claim in claims}


def locate(claim: Document, volumes: Mapping[str, Document]) -> Held:
    """Describe a claim on a folder, with the node and the path that have its data now."""
    name = claim["metadata"]["name"]
    keys = (FOLDER, FOLDER_NODE, ONLY, SOURCE)
    marks = {key: annotations_of(claim)[key] for key in keys if key in annotations_of(claim)}
    folder = posixpath.normpath(posixpath.join(marks[FOLDER], marks.get(ONLY, "")))
    volume = volumes.get(claim["spec"].get("volumeName"))
    if volume is None:
        return Held(name, marks, folder, marks.get(FOLDER_NODE, ""), folder)
    source = volume["spec"].get("hostPath") or volume["spec"].get("local") or {}
    path = posixpath.normpath(posixpath.join(source.get("path", ""), marks.get(ONLY, "")))
    node = annotations_of(volume).get(NODE, "")
    left = _folders_of(claim, volumes) - {(node, path), (marks.get(FOLDER_NODE, ""), folder)}
    is_linked = LINKED in annotations_of(claim)
    return Held(name, marks, folder, node, path, volume["metadata"]["name"], left, is_linked)


def _folders_of(claim: Document, volumes: Mapping[str, Document]) -> set[tuple[str, str]]:
    """Return the node and the path of each folder that a claim has had."""
    former = (
        line.partition(":") for line in annotations_of(claim).get(FORMER_FOLDERS, "").split("\n")
    )
    found = {(node, path) for node, _, path in former if path}
    for volume in volumes.values():
        marks = annotations_of(volume)
        is_own = volume["spec"].get("claimRef", {}).get("uid", "") == claim["metadata"].get("uid")
        if is_own and PROVISIONED_BY not in marks:
            path = posixpath.join(
                volume["spec"].get("hostPath", {}).get("path", ""), marks.get(ONLY, "")
            )
            found.add((marks.get(NODE, ""), posixpath.normpath(path)))
    return found


def _claimed_image_volumes(claims: Sequence[Document]) -> dict[str, list[str]]:
    """Return, by service, the paths of the VOLUMEs that have claims."""
    paths: dict[str, list[str]] = {}
    for claim in claims:
        if mark := annotations_of(claim).get(IMAGE_VOLUME):
            service, _, path = mark.partition(":")
            paths.setdefault(service, []).append(path)
    return paths


def _unkept_image_volumes(pod: Document) -> Iterator[Unkept]:
    """Yield the VOLUMEs at which a pod's containers have nothing mounted."""
    conditions = pod.get("status", {}).get("conditions", ())
    paths = unkept_paths({c["type"]: c.get("message", "") for c in conditions})
    for container in pod["spec"]["containers"]:
        for path in paths:
            yield Unkept(container["name"], container["image"], path)


def mounts_of(workload: Document, pods: Sequence[Document]) -> Iterator[Mounted]:
    """Yield each mount in a workload's pod template."""
    spec = workload["spec"]["template"]["spec"]
    volumes = {volume["name"]: volume for volume in spec.get("volumes", ())}
    node = spec.get("nodeName") or _only_node(workload, pods)
    has_started = _has_started(workload, pods)
    for container in spec["containers"]:
        for mount in container.get("volumeMounts", ()):
            volume = volumes.get(mount["name"], {})
            nfs = volume.get("nfs")
            yield Mounted(
                service=container["name"],
                target=posixpath.normpath(mount["mountPath"]),
                volume=mount["name"],
                claim=volume.get("persistentVolumeClaim", {}).get("claimName", ""),
                sub_path=mount.get("subPath", ""),
                host_path=volume.get("hostPath", {}).get("path", ""),
                is_copy="configMap" in volume or "secret" in volume,
                node=node,
                is_pinned=bool(spec.get("nodeName")),
                share=f"{nfs['server']}:{nfs['path']}" if nfs else "",
                is_read_only=bool(mount.get("readOnly")),
                has_started=has_started,
                image=container.get("image", ""),
            )


def _has_started(workload: Document, pods: Sequence[Document]) -> bool:
    """Return False for a workload that was only created, or whose pods all wait to start."""
    own = [pod for pod in pods if _service_name(pod) == _service_name(workload)]
    if not own:
        was_stopped = stopping.is_stopped(workload) and workload["metadata"].get("generation") != 1
        return was_stopped or stopping.has_ended(workload)
    statuses = (it for pod in own for it in pod.get("status", {}).get("containerStatuses", ()))
    return any(
        it.get("restartCount") or it.get("lastState") or it.get("state", {}).keys() - {"waiting"}
        for it in statuses
    )


def _only_node(workload: Document, pods: Sequence[Document]) -> str:
    """Return the node that has all pods of a workload, or "" if there is no such node."""
    service = _service_name(workload)
    nodes = {pod["spec"].get("nodeName", "") for pod in pods if _service_name(pod) == service}
    return str(nodes.pop()) if len(nodes) == 1 else ""
