"""Translates a Compose project into objects that keep its meaning. Pure.

The same project and `Site` give the same objects, and each field has the place in the Compose file
that it came from. The objects are not validated here.

A service with peers, data or published ports stops its old pod before it starts the new one. A
changed variable, secret or config restarts the services that use it. A Job runs again when its
definition changes, and is retried only with `restart`. A limit alone reserves nothing.
"""

from __future__ import annotations

import hashlib
import json
from typing import Any

from edgek.api.document import Doc
from edgek.api.files.documents import Written, invalid
from edgek.api.podspec import options
from edgek.api.stored.restarts import CONFIG_HASH
from edgek.errors import FieldError
from edgek.projects.compose import rootless
from edgek.projects.compose.data import existing_data, folders, image_volumes, storage
from edgek.projects.compose.draft import SERVICE, Draft, Node, Site, Unit, dns_name
from edgek.projects.compose.host import Ungranted
from edgek.projects.compose.project import Project
from edgek.projects.compose.services import (
    containers,
    differences,
    extension,
    following,
    lifetime,
    networks,
    passwords,
    placement,
)

_FIRST = ("Namespace", "PersistentVolumeClaim", "Secret", "ConfigMap", "NetworkPolicy", "Service")
_COMPLETED = "service_completed_successfully"
_CONDITIONS = {"service_started": "started", "service_healthy": "healthy", _COMPLETED: "completed"}


def translate(
    project: Project, site: Site, warnings: list[FieldError], ungranted: Ungranted | None = None
) -> list[Written]:
    """Return the objects of a project, and add its findings to `warnings` and `ungranted`.

    Raises Invalid with everything that cannot be translated."""
    root = Node(project.doc, project.place)
    draft = Draft(dns_name(project.name), project.folder, site, root, warnings, project.passwords)
    draft.name = project.name
    secrets = (secret["data"].value for _, secret in root["secrets"].items())
    draft.private_files = {content for content in (*project.texts.values(), *secrets) if content}
    if ungranted is not None:
        draft.ungranted = ungranted
    del draft.add("v1", "Namespace", draft.namespace, root)["metadata"]["namespace"]
    extension.prepare(draft)
    for key, _ in root["services"].items():
        _unit(draft, key)
    _check_container_names(draft, project)
    existing_data.keep(draft)
    folders.choose(draft)
    for unit in draft.units.values():
        for step in (
            containers.describe,
            storage.mount,
            image_volumes.mount,
            networks.connect,
            rootless.warn,
            _gate,
            lifetime.annotate,
        ):
            step(draft, unit)
    differences.warn(draft)
    passwords.refuse_exposed(draft)
    extension.extend(draft)
    placement.place(draft)
    for unit in draft.units.values():
        if unit.owner == unit.key:
            _finish(draft, unit)
    pods = {"matchExpressions": [{"key": SERVICE, "operator": "Exists"}]}
    spec = {"targets": {"kind": "Deployment", "selector": pods}, "images": {"follow": "Pin"}}
    draft.add("edgek.dev/v1", "WorkloadPolicy", "images", root, spec=spec | {"together": True})
    following.extend(draft)
    if draft.errors:
        raise invalid(draft.errors, project.file)
    order = {kind: n for n, kind in enumerate(_FIRST)}
    found = sorted(draft.objects.values(), key=lambda it: order.get(it[0]["kind"], len(order)))
    return [Written(doc, draft.place(doc, at.place.spot)) for doc, at in found]


def _unit(draft: Draft, key: str) -> Unit:
    """Start a service's workload, or add its container to the pod whose network it shares."""
    if key in draft.units:
        return draft.units[key]
    services = draft.root["services"]
    service = services[key]
    for entry in service["volumes_from"].value or ():  # Their mounts must be known first.
        _unit(draft, entry.partition(":")[0])
    name = dns_name(key)
    how, _, other = (service["network_mode"].value or "").partition(":")
    named = {at["container_name"].value: k for k, at in services.items() if not at["network_mode"]}
    if how == "container":
        other = named.get(other, "")
    elif how != "service":
        other = ""
    is_job = any(
        at["depends_on"][key]["condition"].value == _COMPLETED for _, at in services.items()
    )
    container = {"name": name}
    if services[other]:
        host = _unit(draft, other)
        if is_job or host.workload["kind"] == "Job":
            message = "a service that runs to completion cannot share a network with another"
            draft.refuse(service["network_mode"], message, "use `networks`")
        unit = Unit(
            key, name, service, host.owner, container, host.pod, host.workload, host.selector
        )
    else:
        workload = _workload(draft, service, name, is_job=is_job)
        pod = workload["spec"]["template"]["spec"]
        unit = Unit(key, name, service, key, container, pod, workload, {SERVICE: name})
    draft.append(unit.pod, "containers", service, container)
    draft.units[key] = unit
    return unit


def _check_container_names(draft: Draft, project: Project) -> None:
    """Refuse two services with one `container_name`. Only warn if both may be running already.

    A command that asks no agent, such as `validate`, cannot tell, so it only warns too."""
    existing = draft.site.host.services
    for clash in project.container_name_clashes():
        if existing is None or existing.issuperset(map(dns_name, clash.services)):
            draft.warnings.append(clash.error)
        else:
            draft.errors.append(clash.error)


def _workload(draft: Draft, service: Node, name: str, *, is_job: bool) -> Doc:
    """Add and return a service's Deployment or Job, as yet without containers."""
    replicas = _replicas(service)
    spec = Doc()
    pod: Doc = {"containers": []}
    if is_job:
        rule = lifetime.restart_of(draft, service)
        limit = int(rule.partition(":")[2] or 0)
        retries = rule not in ("no", "unset") and not limit
        pod["restartPolicy"] = "OnFailure" if retries else "Never"
        spec |= {} if retries else {"backoffLimit": limit}
        spec |= {} if replicas == 1 else {"completions": replicas, "parallelism": replicas}
    else:
        spec |= {} if replicas == 1 else {"replicas": replicas}
        spec["selector"] = {"matchLabels": {SERVICE: name}}
    spec["template"] = {"metadata": {"labels": {SERVICE: name}}, "spec": pod}
    kind = ("batch/v1", "Job") if is_job else ("apps/v1", "Deployment")
    return draft.add(*kind, name, service, name, spec=spec)


def _replicas(service: Node) -> int:
    stated = (service["deploy"]["replicas"].value, service["scale"].value)
    return next((number for number in stated if number is not None), 1)


def _gate(draft: Draft, unit: Unit) -> None:
    """Translate `depends_on` into the annotation that makes a container wait."""
    for key, at in unit.node["depends_on"].items():
        peer = draft.units.get(key)
        if peer is None or not _replicas(peer.node):
            continue
        condition = _CONDITIONS[at["condition"].value]
        if peer.workload["kind"] == "Job":  # Its pod may be gone before this one is created.
            condition = "completed"
        unit.annotate(options.DEPENDS_ON, f"{unit.name}:{peer.name}={condition}")


def _finish(draft: Draft, unit: Unit) -> None:
    """Give a workload the hash of its configuration, and its strategy or its name as a Job."""
    members = [other for other in draft.units.values() if other.owner == unit.key]
    spec = unit.workload["spec"]
    pod = unit.pod
    contents = [doc for member in members for doc in member.contents]
    if contents:
        unit.annotate(CONFIG_HASH, _digest(contents))
    order = unit.node["deploy"]["update_config"]["order"].value
    lasting = {"persistentVolumeClaim", "hostPath", "nfs"}
    if unit.workload["kind"] == "Job":  # A Job cannot be changed, so another one takes its place.
        unit.workload["metadata"]["name"] = f"{unit.name}-{_digest(spec)}"
    elif (
        pod.get("hostNetwork")
        or any("ports" in member.container for member in members)
        or any(lasting & volume.keys() for volume in pod.get("volumes", ()))
    ):
        unit.workload["spec"] = {"strategy": {"type": "Recreate"}, **spec}
    elif networks.has_peers(draft, unit) and order != "start-first":
        # The old pod stops first, as in Docker, so that the new one can have its address.
        rolling = {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 0, "maxUnavailable": 1}}
        strategy = rolling if spec.get("replicas", 1) > 1 else {"type": "Recreate"}
        unit.workload["spec"] = {"strategy": strategy, **spec}


def _digest(value: Any) -> str:
    """Return a hash of a JSON value.

    Those who may read pods see it, so it is short and slow to guess passwords with."""
    text = json.dumps(value, sort_keys=True).encode()
    return hashlib.pbkdf2_hmac("sha256", text, b"edgek", 10_000, 4).hex()
