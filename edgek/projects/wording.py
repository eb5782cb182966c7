"""Names a Compose project's services and data in messages, as its file does. Pure."""

from __future__ import annotations

from typing import TYPE_CHECKING

from edgek.api.apps import Deployment
from edgek.api.kinds.gitsource import CREATOR
from edgek.api.kinds.job import Job
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.pod import Pod
from edgek.api.meta import Object, ObjectKey
from edgek.api.podspec.options import COMPOSE_PROJECT, COMPOSE_SERVICE, listed
from edgek.api.remedies.advice import RETRY_UP, UP, changing, command, namespace_words
from edgek.api.remedies.steps import Command, Step, edgek
from edgek.cluster.cache.snapshot import Snapshot, workload_of

if TYPE_CHECKING:
    from edgek.controllers.storage.places import WorkloadPlace


def has_compose(snapshot: Snapshot, namespace: str | None = None) -> bool:
    """Return whether a Compose project has a service or data in the namespace, or in any."""
    kinds: tuple[type[Object], ...] = (Deployment, Job, PersistentVolumeClaim, Pod)
    objects = (obj for cls in kinds for obj in snapshot.list(cls, namespace))
    return any(map(is_of_compose, objects))


def is_of_compose(obj: Object) -> bool:
    """Return whether a Compose file has made the object. An ending pod may outlive its service."""
    labels = obj.metadata.labels
    is_ending = isinstance(obj, Pod) and obj.metadata.deletion_timestamp is not None
    return COMPOSE_PROJECT in labels or (is_ending and COMPOSE_SERVICE in labels)


def service_of(obj: Object, snapshot: Snapshot, container: str = "") -> str:
    """Return the service of a workload, a pod or one of its containers, or "" if there is none.

    A service's DNS aliases have its name as in the file, but in lower case."""
    if COMPOSE_SERVICE not in obj.metadata.labels:
        return ""
    owner = workload_of(obj, snapshot) or obj
    top = workload_of(owner, snapshot) or owner
    if isinstance(top, Pod) or COMPOSE_PROJECT not in top.metadata.labels:
        return ""
    # An agent without Compose projects does not need their memory.
    from edgek.api.kinds.service import ALIASES
    from edgek.projects.compose.names import dns_name

    name = container or obj.metadata.labels[COMPOSE_SERVICE]
    record = snapshot.find(ObjectKey("Service", obj.key.namespace, name))
    aliases = listed(record.metadata.annotations, ALIASES) if record else ()
    # In a command, a name that begins with a dash would be an option.
    return next((it for it in aliases if dns_name(it) == name and it[0] != "-"), name)


def title(obj: Object, snapshot: Snapshot) -> str:
    """Return "service my_app", or else a title such as "Deployment web" or "pod web-0"."""
    if service := service_of(obj, snapshot):
        return f"service {service}"
    kind = "pod" if isinstance(obj, Pod) else obj.KIND
    return f"{kind} {obj.key.name}"


def container_title(pod: Pod, container: str, snapshot: Snapshot) -> str:
    """Return "service my_app", or else "container app"."""
    service = service_of(pod, snapshot, container)
    return f"service {service}" if service else f"container {container}"


def claim_title(namespace: str, name: str, snapshot: Snapshot) -> str:
    """Return "the folder ./data" or "the volume data", or else "the claim data"."""
    claim = snapshot.get(PersistentVolumeClaim, namespace, name)
    if claim is None or COMPOSE_PROJECT not in claim.metadata.labels:
        return f"the claim {name}"
    path = _path_in_file(claim)
    return f"the folder {path}" if path else f"the volume {name}"


def place_title(place: WorkloadPlace, snapshot: Snapshot) -> str:
    """Return what the owner calls a place with data, such as "the folder ./data"."""
    if place.claim is not None and is_of_compose(place.claim):
        return claim_title(place.namespace, place.name, snapshot)
    if place.claim is None and has_compose(snapshot, place.namespace):
        return f"the {place.kind} {place.name}"
    return place.title()


def place_name(namespace: str, name: str, snapshot: Snapshot) -> str:
    """Return "./data" for a folder's claim and "./data/a" for CLAIM/a. Other names stay."""
    claim_name, slash, inside = name.partition("/")
    claim = snapshot.get(PersistentVolumeClaim, namespace, claim_name)
    path = _path_in_file(claim) if claim else ""
    return f"{path}{slash}{inside}" if path else name


def _path_in_file(claim: PersistentVolumeClaim) -> str:
    """Return the path by which a Compose file names the claim's folder, or ""."""
    if COMPOSE_PROJECT not in claim.metadata.labels:
        return ""
    from edgek.projects.compose.host import SOURCE

    path = claim.metadata.annotations.get(SOURCE, "")
    return path if not path or path.startswith((".", "/")) else f"./{path}"


def compose_command(verb: str, obj: Object, snapshot: Snapshot, container: str = "") -> Command:
    """Return a command such as "edgek compose -p shop logs web", or none without a service."""
    service = service_of(obj, snapshot, container)
    return edgek("compose", "-p", obj.key.namespace, verb, service) if service else Command()


def edit(what: str, obj: Object) -> Step:
    """Return the step that changes what a person wrote. `what` is such as "raise its limit"."""
    meta = obj.metadata
    if not is_of_compose(obj):
        return Step(f"{what}:", command("edit", obj.key))
    if CREATOR in meta.annotations or CREATOR in meta.labels:
        return Step(f"{what} in the Compose file, and push it", changing(obj.key, Command()))
    return Step(f"{what} in the Compose file, and run", changing(obj.key, UP))


def has_up(workload: Object) -> bool:
    """Return whether `edgek compose up` applies the workload. A project from git has no `up`."""
    meta = workload.metadata
    return COMPOSE_SERVICE in meta.labels and CREATOR not in {*meta.annotations, *meta.labels}


def retry(workload: Object) -> Command:
    """Return the command that tries an undone version again."""
    return RETRY_UP if has_up(workload) else command("rollout retry", workload.key)


def update(*workloads: Object) -> Command:
    """Return the command that updates only these workloads, which are of one project."""
    key = workloads[0].key
    if all(COMPOSE_SERVICE in it.metadata.labels for it in workloads):
        return edgek("update", "-n", key.namespace, *(it.key.name for it in workloads))
    names = (f"{it.KIND.lower()}/{it.key.name}" for it in workloads)
    return edgek("update", *names, *namespace_words(key))


def start(workload: Object, snapshot: Snapshot) -> Command:
    """Return the command that starts a stopped workload."""
    return compose_command("start", workload, snapshot) or command("start", workload.key)


def logs(pod: Pod, container: str, snapshot: Snapshot, *, previous: bool = False) -> Command:
    """Return the command that prints a container's log. Compose's has the previous run too."""
    is_main = any(spec.name == container for spec in pod.spec.containers)
    if is_main and service_of(pod, snapshot):
        return compose_command("logs", pod, snapshot, container)
    flags = ["--previous"] if previous else []
    return command("logs", pod.key, "-c", container, *flags)
