"""Makes the objects of `edgek compose run` from those of its project. Pure.

The pod has its service's mounts and networks. Its service label and its container's name are its
own, so that no Service selects it and no `depends_on` takes it for the service.
"""

from __future__ import annotations

import json
import posixpath
import re
from collections.abc import Mapping, Sequence
from copy import deepcopy

from edgek.api.document import Doc
from edgek.api.kinds import hostports
from edgek.api.podspec import options
from edgek.api.podspec.hooks import HOOKS
from edgek.api.stored.restarts import CONFIG_HASH
from edgek.errors import BadRequest
from edgek.host.mounts.variables.expansion import literal
from edgek.projects.compose.draft import PROJECT, SERVICE
from edgek.util.classes import field, frozen


@frozen(kw_only=True)
class Mount:
    """One more mount, of a claim, a host path or an empty directory."""

    source: Doc  # as in a pod's `volumes`
    target: str
    read_only: bool = False


@frozen(kw_only=True)
class OneOffRequest:
    """How the one-off differs from its service."""

    service: str  # its name in objects; it must have a workload of its own
    name: str  # of the pod
    id: str  # tells it from the service's other one-offs
    argv: Sequence[str] = ()
    entrypoint: Sequence[str] | None = None
    user: str = ""
    workdir: str = ""
    variables: Mapping[str, str] = field(factory=dict, repr=False)
    stdin: bool = False
    tty: bool = False
    remove: bool = False
    no_deps: bool = False
    mounts: Sequence[Mount] = ()
    node: str = ""  # the one that has the host paths of `mounts`
    service_ports: bool = False
    ports: Sequence[Doc] = ()  # as in a container's `ports`

    @property
    def container(self) -> str:
        return f"{self.service}-run"

    @property
    def label(self) -> str:
        """The value of the pod's service label. No service's name has a dot."""
        return f"{self.service}.{self.id}"


@frozen
class OneOff:
    pod: Doc
    owned: list[Doc]  # the Secret and the NetworkPolicies, which are deleted with the pod


def make(request: OneOffRequest, project: Sequence[Doc]) -> OneOff:
    """Return the one-off's objects, given those of the translated project. Raises BadRequest."""
    own = [
        doc for doc in project if doc["metadata"].get("labels", {}).get(SERVICE) == request.service
    ]
    workload = next(doc for doc in own if doc["kind"] in ("Deployment", "Job"))
    pod = _pod_of(request, workload)
    container = pod["spec"]["containers"][0]
    _set_program(request, container)
    _set_user(request, pod)
    _set_mounts(request, pod)
    if not request.service_ports:
        container["ports"] = list(request.ports)
    if request.ports:
        pod["metadata"]["annotations"][hostports.AS_DOCKER] = "true"
    return OneOff(pod, [*_policies(request, container, own), *_secrets(request, container, own)])


def _pod_of(request: OneOffRequest, workload: Doc) -> Doc:
    """Return a pod with the service's container alone, which is neither probed nor restarted."""
    template = deepcopy(workload["spec"]["template"])
    container = next(c for c in template["spec"]["containers"] if c["name"] == request.service)
    container |= {"name": request.container, "stdin": request.stdin, "tty": request.tty}
    for probe in ("readinessProbe", "startupProbe"):
        container.pop(probe, None)
    namespace = workload["metadata"]["namespace"]
    labels = {PROJECT: namespace, SERVICE: request.label, options.COMPOSE_RUN: request.service}
    metadata = {
        "name": request.name,
        "namespace": namespace,
        "labels": template["metadata"]["labels"] | labels,
        "annotations": _annotations(request, template["metadata"].get("annotations", {})),
    }
    spec = template["spec"] | {"containers": [container], "restartPolicy": "Never"}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}


def _annotations(request: OneOffRequest, of_service: Doc) -> Doc:
    """Return the service's annotations that apply to a one-off, under its container's name."""
    dropped = {CONFIG_HASH, options.RESTART, options.HEALTHCHECK, options.PROBE_VARIABLES}
    if request.no_deps:
        dropped.add(options.DEPENDS_ON)
    kept = {key: value for key, value in of_service.items() if key not in dropped}
    for key, (_, _, subject) in options.FORMS.items():
        if subject == "container":
            entries = options.listed(kept, key)
            own = [entry for entry in entries if re.split("[:=]", entry)[0] == request.service]
            kept[key] = ",".join(it.replace(request.service, request.container, 1) for it in own)
    hooks = {
        name.replace(request.service, request.container, 1): commands
        for name, commands in json.loads(kept.get(HOOKS, "{}")).items()
        if name.startswith(f"{request.service}/")
    }
    kept[HOOKS] = json.dumps(hooks) if hooks else ""
    kept[options.ONE_OFF] = "remove" if request.remove else "keep"
    return {key: value for key, value in kept.items() if value}


def _set_program(request: OneOffRequest, container: Doc) -> None:
    """Set the container's command and directory. A new entrypoint drops the service's command."""
    argv = [literal(word) for word in request.argv]
    if request.entrypoint is not None:
        container["command"] = [*map(literal, request.entrypoint), *argv]
        container.pop("args", None)
    elif argv:
        container["args"] = argv
    if request.workdir:
        container["workingDir"] = request.workdir


def _set_user(request: OneOffRequest, pod: Doc) -> None:
    if not request.user:
        return
    security = pod["spec"]["containers"][0].get("securityContext", {})
    for key in ("runAsUser", "runAsGroup"):
        security.pop(key, None)
    pod["metadata"]["annotations"][options.USERS] = f"{request.container}={request.user}"


def _set_mounts(request: OneOffRequest, pod: Doc) -> None:
    """Add the requested mounts, each in place of any that the service has at that path."""
    spec = pod["spec"]
    container = spec["containers"][0]
    mounts = {posixpath.normpath(m["mountPath"]): m for m in container.get("volumeMounts", ())}
    for number, mount in enumerate(request.mounts):
        name = f"run-{request.id}-{number}"
        spec.setdefault("volumes", []).append({"name": name, **mount.source})
        target = posixpath.normpath(mount.target)
        mounts[target] = {"name": name, "mountPath": target, "readOnly": mount.read_only}
    container["volumeMounts"] = list(mounts.values())
    if request.node and spec.setdefault("nodeName", request.node) != request.node:
        message = f"-v names a path of this host, but the service runs on {spec['nodeName']}"
        raise BadRequest(message, hint="run the command there")


def _secrets(request: OneOffRequest, container: Doc, own: Sequence[Doc]) -> list[Doc]:
    """Give the container its secret and requested variables, and return their Secret, if any."""
    of_service = ("Secret", f"{request.service}-env")
    stated = (doc for doc in own if (doc["kind"], doc["metadata"]["name"]) == of_service)
    values = {**next(stated, {}).get("stringData", {}), **request.variables}
    if not values:
        return []
    name = f"{request.container}-{request.id}"
    container["env"] = [entry for entry in container.get("env", ()) if entry["name"] not in values]
    for key in values:
        source = {"secretKeyRef": {"name": name, "key": key}}
        container["env"].append({"name": key, "valueFrom": source})
    return [
        {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": values}
    ]


def _policies(request: OneOffRequest, container: Doc, own: Sequence[Doc]) -> list[Doc]:
    """Return NetworkPolicies that confine the pod like its service and open its published ports."""
    stated = (doc["spec"] for doc in own if doc["kind"] == "NetworkPolicy")
    specs = [spec for spec in stated if "Egress" in spec["policyTypes"]]
    ports = [
        {"port": port["containerPort"], "protocol": port.get("protocol", "TCP")}
        for port in container.get("ports", ())
        if not hostports.is_loopback(port.get("hostIP", ""))
    ]
    if ports and not specs:
        specs = [{"policyTypes": ["Ingress"], "ingress": [{"ports": ports}]}]
    return [
        {
            "apiVersion": "networking.k8s.io/v1",
            "kind": "NetworkPolicy",
            "metadata": {"name": f"{request.container}-{request.id}-{number}"},
            "spec": spec | {"podSelector": {"matchLabels": {SERVICE: request.label}}},
        }
        for number, spec in enumerate(specs)
    ]
