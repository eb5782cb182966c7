"""Chooses the part of a project that `up SERVICE` applies. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence

from edgek.api.document import Doc
from edgek.projects.compose.dependencies import with_dependencies
from edgek.projects.membership import service_of
from edgek.projects.stopping import DEPENDS_ON

WORKLOADS = ("Deployment", "Job")
CLAIM = "PersistentVolumeClaim"
_SOURCES = {  # by a volume's type, the kind that it mounts and the field with the name
    "persistentVolumeClaim": (CLAIM, "claimName"),
    "secret": ("Secret", "secretName"),
    "configMap": ("ConfigMap", "name"),
}
Key = tuple[str, str]  # kind and name


def named_volumes(docs: Iterable[Doc]) -> set[str]:
    """Return the names of the claims that start empty, unlike those of folders and file servers."""
    claims = (doc for doc in docs if doc["kind"] == CLAIM and not doc["spec"].get("volumeName"))
    metas = (doc["metadata"] for doc in claims)
    return {it["name"] for it in metas if "edgek.dev/folder" not in it.get("annotations", ())}


def unneeded_images(services: Doc, names: Sequence[str]) -> set[str]:
    """Return the images whose VOLUMEs cannot affect the pods of the named services."""
    may_share_pods = [name for name in services if ":" in str(services[name].get("network_mode"))]
    relevant = with_dependencies(services, [*names, *may_share_pods])
    needed = {services[name]["image"] for name in relevant}
    return {service["image"] for service in services.values()} - needed


def key_of(doc: Doc) -> Key:
    return doc["kind"], doc["metadata"]["name"]


def containers_of(doc: Doc) -> set[str]:
    """Return the names of a workload's containers. Other objects have none."""
    if doc["kind"] not in WORKLOADS:
        return set()
    return {container["name"] for container in doc["spec"]["template"]["spec"]["containers"]}


def migrates(job: Doc, workload: Doc) -> bool:
    """Return whether a workload waits for the Job, and has the same image."""
    template = workload["spec"]["template"]
    awaited = template["metadata"].get("annotations", {}).get(DEPENDS_ON, "")
    images = {container["image"] for container in template["spec"]["containers"]}
    own = job["spec"]["template"]["spec"]["containers"][0]
    return f":{own['name']}=completed" in awaited and own["image"] in images


def needed_by(docs: Sequence[Doc], chosen: Collection[str], data_for: Collection[str]) -> set[Key]:
    """Return the keys of the objects for the `chosen` containers and the others in their pods, of
    what the containers in `data_for` mount, and of what the whole project shares."""
    workloads = [doc for doc in docs if doc["kind"] in WORKLOADS]
    applied = [doc for doc in workloads if containers_of(doc) & {*chosen}]
    services = {name for doc in applied for name in containers_of(doc)}
    users = [doc for doc in workloads if containers_of(doc) & {*chosen, *data_for}]
    only_of_others = set(_mounted(workloads)) - set(_mounted(users))

    def is_needed(doc: Doc) -> bool:
        if service := service_of(doc):
            return service in services
        if doc["kind"] == "VolumeReplica":
            return (CLAIM, doc["spec"]["claimName"]) not in only_of_others
        return key_of(doc) not in only_of_others

    return {key_of(doc) for doc in docs if is_needed(doc)}


def _mounted(workloads: Iterable[Doc]) -> Iterator[Key]:
    """Yield the claims, Secrets and ConfigMaps in the workloads' volumes."""
    for workload in workloads:
        for volume in workload["spec"]["template"]["spec"].get("volumes", ()):
            for source in volume.keys() & _SOURCES.keys():
                kind, field = _SOURCES[source]
                yield kind, volume[source][field]
