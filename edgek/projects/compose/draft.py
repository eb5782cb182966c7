"""The objects of a Compose project while they are being written, with the place of each part."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, cast

from edgek.api.document import Doc
from edgek.api.machinery.places import Spot, TextPosition
from edgek.api.podspec.options import COMPOSE_PROJECT, COMPOSE_SERVICE
from edgek.errors import FieldError
from edgek.projects.compose.host import Host, Ungranted
from edgek.projects.compose.names import dns_name as dns_name
from edgek.projects.compose.project import Password, Passwords, Tree
from edgek.util.classes import Factory, define, frozen

PROJECT = COMPOSE_PROJECT  # A label of every object.
SERVICE = COMPOSE_SERVICE  # A label of a service's objects, and its pods' selector.


@frozen
class Site:
    tree: Tree
    # The project's absolute folder. Without it, relative bind mounts are ConfigMaps and claims.
    host_dir: str | None = None
    node: str = ""  # The node that has the host paths, if it is known.
    host: Host = Factory(Host)


@frozen
class Node:
    """A value of the project. One that is missing is None, and has the place of its parent."""

    value: Any
    place: TextPosition
    path: str = ""

    def __bool__(self) -> bool:
        return bool(self.value)

    def __getitem__(self, key: str) -> Node:
        place = self.place.keys[key][1] if key in self.place.keys else TextPosition(self.place.spot)
        value = self.value.get(key) if isinstance(self.value, dict) else None
        return Node(value, place, f"{self.path}.{key}".removeprefix("."))

    def items(self) -> Iterator[tuple[str, Node]]:
        """Yield the keys of a mapping with their values as nodes."""
        return ((key, self[key]) for key in self.value or ())

    def each(self) -> Iterator[Node]:
        """Yield the entries of a list as nodes."""
        for n, value in enumerate(self.value or ()):
            place = (
                self.place.items[n] if n < len(self.place.items) else TextPosition(self.place.spot)
            )
            yield Node(value, place, f"{self.path}[{n}]")


@define(eq=False)
class Unit:
    """One Compose service. Those with `network_mode: service:` have the pod of their `owner`."""

    key: str  # Its name in the Compose file.
    name: str  # Its name in objects.
    node: Node
    owner: str
    container: Doc
    pod: Doc
    workload: Doc
    selector: dict[str, str]
    claims: list[str] = Factory(list)
    contents: list[Doc] = Factory(list)  # The Secrets and ConfigMaps that it reads.
    hidden: dict[str, str] = Factory(dict)  # The variables that go into its Secret.
    host_data: Node | None = None  # A bind mount that ties it to one host.

    def annotate(self, key: str, entry: str) -> None:
        """Add an entry to an annotation of the pod that is a list."""
        metadata = self.workload["spec"]["template"]["metadata"]
        found = metadata.setdefault("annotations", {})
        if entry not in found.get(key, "").split(","):
            found[key] = f"{found[key]},{entry}" if key in found else entry


@define
class Draft:
    namespace: str
    folder: str  # The project's folder in the tree.
    site: Site
    root: Node
    warnings: list[FieldError]
    passwords: Passwords
    name: str = ""  # The project's name in Docker.
    private_files: set[bytes] = Factory(set)  # the contents of its own files and its `secrets`
    errors: list[FieldError] = Factory(list)
    units: dict[str, Unit] = Factory(dict)
    claims: dict[str, Doc] = Factory(dict)
    claimed: set[tuple[str, str]] = Factory(set)  # (service, target) of bind mounts to make claims
    copied: set[tuple[str, str]] = Factory(set)  # likewise, of those that stay ConfigMaps
    ungranted: Ungranted = Factory(Ungranted)
    # By service and target, the claim and the sub-path of each bind mount that is data.
    folders: dict[tuple[str, str], tuple[str, str]] = Factory(dict)
    links: dict[tuple[str, str], str] = Factory(dict)  # by service and target, where a source leads
    objects: dict[tuple[str, str], tuple[Doc, Node]] = Factory(dict)  # by kind and name
    # By the id of a mapping and a key. The mapping is kept, so that its id is not used again.
    _marks: dict[tuple[int, str], tuple[Doc, Spot]] = Factory(dict)

    def add(self, api: str, kind: str, name: str, at: Node, of: str = "", **fields: Any) -> Doc:
        """Add an object with the project's labels and return it. A name that is taken is refused.

        `of` is the name of the service that alone has this object."""
        labels = {PROJECT: self.namespace} | ({SERVICE: of} if of else {})
        metadata = {"name": name, "namespace": self.namespace, "labels": labels}
        doc = {"apiVersion": api, "kind": kind, "metadata": metadata, **fields}
        first, other = self.objects.setdefault((kind, name), (doc, at))
        if first is not doc:
            self.refuse(at, f"it and {other.path} would both be {kind}/{name}", "rename one")
        return doc

    def once(self, api: str, kind: str, name: str, at: Node, origin: Any, **fields: Any) -> Doc:
        """Add an object and return it. If the same `origin` has already added one of this kind and
        name, return that one instead."""
        doc, first = self.objects.get((kind, name), ({}, None))
        if first is not None and first.value == origin:
            return doc
        return self.add(api, kind, name, Node(origin, at.place, at.path), **fields)

    def mark(self, holder: Doc, key: str, at: Node) -> None:
        """Record the place in the Compose file that a field came from.

        Errors in `holder[key]` point at `at`. The key "" is the holder itself."""
        self._marks[id(holder), key] = holder, at.place.spot

    def put(self, holder: Doc, key: str, at: Node, value: Any = None) -> None:
        """Set a field to `value` or to the value of `at`, unless that is empty."""
        if value := at.value if value is None else value:
            holder[key] = value
            self.mark(holder, key, at)

    def append(self, holder: Doc, key: str, at: Node, entry: Doc) -> None:
        """Append an entry to the list `holder[key]`, unless the list has it."""
        if entry not in holder.setdefault(key, []):
            holder[key].append(entry)
            self.mark(entry, "", at)

    def passwords_in(self, at: Node) -> list[Password]:
        """Return the passwords that variables have put into a text or a list of texts."""
        return self.passwords.get((getattr(at.place.spot, "file", ""), *at.place.spot), [])

    def refuse(self, at: Node, message: str, hint: str = "") -> None:
        """Record an error at a place in the Compose file."""
        _note(self.errors, at, message, hint)

    def warn(self, at: Node, message: str, hint: str = "") -> None:
        """Record a warning at a place in the Compose file."""
        _note(self.warnings, at, message, hint)

    def policy(self, name: str, at: Node, labels: dict[str, str], *types: str) -> Doc:
        """Return the spec of a NetworkPolicy for the pods with `labels`. It is made once."""
        spec = {"podSelector": {"matchLabels": dict(labels)}, "policyTypes": list(types)}
        of = labels.get(SERVICE, "")
        doc = self.once("networking.k8s.io/v1", "NetworkPolicy", name, at, labels, of=of, spec=spec)
        return cast("Doc", doc["spec"])

    def workload_policy(self, unit: Unit, suffix: str, at: Node, **fields: Any) -> None:
        """Add a WorkloadPolicy for the pods of one service, named after that service."""
        spec = {"targets": {"selector": {"matchLabels": dict(unit.selector)}}, **fields}
        self.add(
            "edgek.dev/v1", "WorkloadPolicy", f"{unit.name}-{suffix}", at, unit.name, spec=spec
        )

    def admit(self, unit: Unit, at: Node, port: Doc, cidr: str = "") -> None:
        """Open a port to clients outside the service's networks."""
        spec = self.policy(f"{unit.name}-ports", at, unit.selector, "Ingress")
        sources = {"from": [{"ipBlock": {"cidr": cidr}}]} if cidr else {}
        self.append(spec, "ingress", at, {**sources, "ports": [port]})

    def service_for(self, unit: Unit, port: int, at: Node) -> str:
        """Return the name of a Service that leads a route to this port of the ready pods."""
        name = f"{unit.name}-routes"
        spec = {"selector": dict(unit.selector)}
        service = self.once("v1", "Service", name, at, unit, of=unit.name, spec=spec)
        self.append(service["spec"], "ports", at, {"name": f"port-{port}", "port": port})
        self.admit(unit, at, {"port": port})
        return name

    def place(self, value: Any, spot: Spot) -> TextPosition:
        """Return the places in the Compose file of a value and of all its parts."""
        if isinstance(value, list):
            return TextPosition(spot, items=[self.place(item, spot) for item in value])
        if not isinstance(value, dict):
            return TextPosition(spot)
        spot = self._marks.get((id(value), ""), (value, spot))[1]
        spots = {key: self._marks.get((id(value), key), (value, spot))[1] for key in value}
        return TextPosition(spot, {k: (at, self.place(value[k], at)) for k, at in spots.items()})


def _note(found: list[FieldError], at: Node, message: str, hint: str) -> None:
    """Append an error or a warning to a list, unless it repeats a recent entry."""
    spot = at.place.spot
    error = FieldError(at.path, message, hint, getattr(spot, "file", ""), *spot)
    if error not in found[-8:]:
        found.append(error)
