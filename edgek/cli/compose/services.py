"""Describes what runs of a project in Compose's terms: services and their containers.

It reads plain documents, because the typed objects are slow to import.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import NamedTuple

import click

from edgek.api.document import Doc
from edgek.api.relations.pruning import PROJECT
from edgek.cli.compose.context import ComposeContext
from edgek.cli.options import F
from edgek.client.failure import Failure
from edgek.procedures.manifests import locating
from edgek.projects import stopping
from edgek.projects.compose.names import dns_name
from edgek.projects.membership import ONE_OFF, SERVICE

ALIASES = "edgek.dev/aliases"  # as in `api/kinds/service.py`
_DOCKER_DEFAULTS = "edgek.dev/docker-defaults"  # as in `api/podspec/options.py`
_ALIAS_CHARS_MAX = 63


class Container(NamedTuple):
    """One replica of a service, or the container of a `run`."""

    name: str  # as Docker would name it, such as blog-web-1
    service: str  # as in the file
    container: str  # its name in the pod
    pod: Doc
    is_out_of_date: bool = False  # It was alive when its host became unreachable.
    has_image_check: bool = False  # Its image's own HEALTHCHECK is known to be used.

    @property
    def pod_name(self) -> str:
        return str(self.pod["metadata"]["name"])

    @property
    def spec(self) -> Doc:
        return entry(self.pod["spec"]["containers"], self.container)

    @property
    def status(self) -> Doc:
        """The container's entry in the pod's status, or {}."""
        return entry(self.pod.get("status", {}).get("containerStatuses", ()), self.container)

    @property
    def state(self) -> str:
        """Docker's word for the state: created, running, restarting or exited; or else unknown."""
        if self.is_out_of_date:
            return "unknown"
        state = self.status.get("state", {})
        if "running" in state:
            return "running"
        if stopping.is_waking(self.pod):
            return "created"
        if "terminated" in state:
            return "exited"
        has_crashed = self.last_exit and self.last_exit.get("reason") != "Stopped"
        return "restarting" if has_crashed else "created"

    @property
    def last_exit(self) -> Doc:
        """The `terminated` state of the last run that has ended, or {}."""
        earlier = self.status.get("lastState", {}).get("terminated", {})
        return Doc(self.status.get("state", {}).get("terminated", earlier))


class Service(NamedTuple):
    """A service that was created. With `network_mode: service:X`, it has X's workload and pods."""

    name: str  # as in the file
    container: str  # its name in the pods, which is also its name in objects and labels
    workload: Doc  # a Deployment or Job, with its `kind`
    containers: Sequence[Container]  # in the order of --index; those being deleted are last
    first_name: str = ""  # Docker's name for its first container

    @property
    def pods(self) -> list[Doc]:
        return [container.pod for container in self.containers]

    @property
    def is_stopped(self) -> bool:
        return stopping.is_stopped(self.workload)

    @property
    def has_ended(self) -> bool:
        """Whether nothing of the service runs or is about to."""
        if not self.containers:
            return self.is_stopped or stopping.has_ended(self.workload)
        if not self.is_stopped and any(map(stopping.is_told_to_stop, self.pods)):
            return False  # They are about to start again.
        return all(container.state == "exited" for container in self.containers)

    @property
    def shown(self) -> Sequence[Container]:
        """The containers to list. A service without a pod has one, made from its template."""
        if self.containers:
            return self.containers
        from edgek.api.stored import running_images  # It takes long to import.

        spec = self.workload["spec"]["template"]["spec"]
        is_as_created = self.is_stopped and self.workload["metadata"].get("generation") == 1
        is_over = self.has_ended and not is_as_created
        status = {"name": self.container, "state": {"terminated" if is_over else "waiting": {}}}
        pod = {
            "metadata": self.workload["metadata"],
            "spec": {**spec, "containers": running_images.containers(self.workload)},
            "status": {"containerStatuses": [status]},
        }
        return [Container(self.first_name, self.name, self.container, pod)]

    def running(self, index: int | None = None) -> Container:
        """Return the running container of that number (from 1), or the first. Raises Failure."""
        for number, container in enumerate(self.containers, 1):
            if container.state == "running" and index in (None, 0, number):
                return container
        which = f" container #{index}" if index else ""
        raise Failure(f'service "{self.name}" is not running{which}')


class _Naming(NamedTuple):
    """What the file calls a service and its container."""

    service: str
    container_name: str = ""
    aliases: Sequence[str] = ()  # in DNS

    def completed(self, project: str, template: Doc) -> _Naming:
        """Take a `container_name` that no file has shown from the aliases.

        With Docker's defaults they have the container's name, alone and before each network's."""
        key = self.service.lower()
        annotations = template.get("metadata", {}).get("annotations", {})
        if self.container_name or not self.aliases or _DOCKER_DEFAULTS not in annotations:
            return self
        usual = self.of_replica(project, 1)
        if dns_name(usual) in map(dns_name, self.aliases) or len(usual) > _ALIAS_CHARS_MAX:
            return self
        networks = [it.removeprefix(key) for it in self.aliases if it.startswith(f"{key}.")]
        names = [it for it in self.aliases if it not in ("", key, dns_name(key))]
        if networks:
            names = [it for it in names if any(it + end in self.aliases for end in networks)]
        if len(names) > 1:  # Without a network, nothing tells it from a `hostname`.
            return self
        return self._replace(container_name=names[0] if names else self.service)

    def of_replica(self, project: str, number: int) -> str:
        return self.container_name or f"{project}-{self.service}-{number}"


def listed(context: ComposeContext) -> list[Service]:
    """Fetch the services that the project has now, ordered by name."""
    pods = sorted(_items(context, "api/v1", "pods", SERVICE), key=_index_order)
    names = _names_in_file(context)
    services = {}
    for workload in _workloads(context):
        own_pods = [pod for pod in pods if _belongs_to(pod, workload)]
        for spec in workload["spec"]["template"]["spec"]["containers"]:
            naming = names.get(spec["name"], _Naming(spec["name"]))
            naming = naming.completed(context.name, workload["spec"]["template"])
            name = naming.service
            first = naming.of_replica(context.name, 1)
            containers = [
                Container(naming.of_replica(context.name, number), name, spec["name"], pod)
                for number, pod in enumerate(own_pods, 1)
                if entry(pod["spec"]["containers"], spec["name"])
            ]
            services[name] = Service(name, spec["name"], workload, containers, first)
    return [services[name] for name in sorted(services)]


def chosen(context: ComposeContext, names: Sequence[str]) -> list[Service]:
    """Fetch the named services, or all if none is named. Raises Failure for an unknown name.

    A service that only the file has is left out, since nothing of it runs."""
    services = listed(context)
    created = {service.container for service in services}
    for name in names:
        if dns_name(name) not in created and name not in defined(context):
            raise Failure(f"no such service: {name}")
    wanted = {dns_name(name) for name in names} or created
    return [service for service in services if service.container in wanted]


def running(context: ComposeContext, name: str, index: int | None = None) -> Container:
    """Fetch a running container of one service, or else of its `run`. Raises Failure."""
    service = next((it for it in listed(context) if it.container == dns_name(name)), None)
    if service is None or all(it.state != "running" for it in service.containers):
        is_away = service is not None and warn_of_unreachable(context)
        for it in () if index or is_away else one_offs(context):
            if dns_name(it.service) == dns_name(name) and it.state == "running":
                return it
    if service is None:
        raise Failure(f'service "{name}" is not running')
    return service.running(index)


def warn_of_unreachable(context: ComposeContext) -> list[str]:
    """Warn of each unreachable host that has containers of the project, and return those hosts."""
    from edgek.cli.objects.ending import warn_of_silent_hosts

    return warn_of_silent_hosts(context.client, context.namespace, context.name)


def one_offs(context: ComposeContext) -> list[Container]:
    """Fetch the containers that `run` has made."""
    pods = _items(context, "api/v1", "pods", ONE_OFF)
    if not pods:
        return []
    names = {dns_name(name): _Naming(name) for name in defined(context)}  # also those never created
    names |= _names_in_file(context)
    containers = []
    for pod in pods:
        label = pod["metadata"]["labels"][ONE_OFF]
        in_pod = pod["spec"]["containers"][0]["name"]
        name = pod["metadata"]["name"]
        containers.append(Container(name, names.get(label, _Naming(label)).service, in_pod, pod))
    return containers


def arguments(command: F) -> F:
    """Add the arguments `[SERVICE]...`, as the parameter `names`."""
    add = click.argument("names", metavar="[SERVICE]...", nargs=-1, shell_complete=complete)
    return add(command)


def complete(ctx: click.Context, _param: click.Parameter, incomplete: str) -> list[str]:
    """Complete a service's name from the file, or else from what runs."""
    context = ComposeContext(ctx.parent.params if ctx.parent else {})
    with suppress(Failure, OSError):
        names = defined(context) or [service.name for service in listed(context)]
        return [name for name in names if name.startswith(incomplete)]
    return []


def defined(context: ComposeContext) -> list[str]:
    """Return the services of all profiles in the project's files, or none if those are broken."""
    return locating.defined_services(context.files, context.env_files)


def _items(context: ComposeContext, api: str, plural: str, label: str) -> list[Doc]:
    """Fetch the project's objects of one kind that have a label."""
    path = f"/{api}/namespaces/{context.namespace}/{plural}?labelSelector={label}"
    return list(context.client.get(path)["items"])


def _workloads(context: ComposeContext) -> list[Doc]:
    """Fetch the workloads of the services. Of several for one service, the current one is last."""
    workloads = [
        {"apiVersion": api, "kind": kind, **doc}
        for api, kind in (("apps/v1", "Deployment"), ("batch/v1", "Job"))
        for doc in _items(context, f"apis/{api}", f"{kind.lower()}s", f"{PROJECT},{SERVICE}")
    ]
    workloads.sort(key=lambda doc: doc["metadata"].get("creationTimestamp", ""))
    return sorted(workloads, key=lambda doc: "deletionTimestamp" not in doc["metadata"])


def _names_in_file(context: ComposeContext) -> dict[str, _Naming]:
    """Map the names of services in objects to those in the file.

    A service's DNS aliases have its name and its `container_name`, in lower case. The file, if it
    is at hand, tells which is which."""
    keys: list[str] = []
    fixed: list[str] = []
    with suppress(Failure, OSError):
        keys = locating.nested_keys(context.texts)
        for written in locating.container_names(context.texts):
            with_project = written.replace("${COMPOSE_PROJECT_NAME}", context.name)
            fixed.append(context.substituted(with_project))
    names = {}
    for doc in _items(context, "api/v1", "services", SERVICE):
        own = doc["metadata"]["name"]
        aliases = [*doc["metadata"].get("annotations", {}).get(ALIASES, own).split(","), own]
        spellings = [key for key in keys if key.lower() in aliases] + aliases
        service = next((name for name in spellings if dns_name(name) == own), own)
        container_name = next((it for it in fixed if it.lower() in aliases), "")
        names[own] = _Naming(service, container_name, aliases)
    return names


def _belongs_to(pod: Doc, workload: Doc) -> bool:
    labels = pod["metadata"]["labels"]
    owners = pod["metadata"].get("ownerReferences", ())
    if ONE_OFF in labels or labels[SERVICE] != workload["metadata"]["labels"][SERVICE]:
        return False
    if workload["kind"] == "Job":
        return any(owner["name"] == workload["metadata"]["name"] for owner in owners)
    return all(owner["kind"] != "Job" for owner in owners)


def _index_order(pod: Doc) -> tuple[bool, bool, str, str]:
    """Sort pods by age, but those that have failed or are being deleted last."""
    meta = pod["metadata"]
    has_failed = pod.get("status", {}).get("phase") == "Failed"
    return "deletionTimestamp" in meta, has_failed, meta.get("creationTimestamp", ""), meta["name"]


def entry(entries: Sequence[Doc], name: str) -> Doc:
    return next((item for item in entries if item["name"] == name), {})
