"""What the take-over of one project needs, and how that is shown."""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import NamedTuple

from attrs import Factory, define, evolve

from edgek.api.document import Doc
from edgek.api.stored.digests import FIRST
from edgek.client.failure import Failure
from edgek.errors import FieldError, Invalid
from edgek.host.runtime.image_names import BY_DIGEST
from edgek.procedures.adopt.common import cluster, messages
from edgek.procedures.adopt.project import source
from edgek.procedures.adopt.project.images import Image
from edgek.procedures.docker.docker import Container
from edgek.procedures.docker.record import AdoptionRecord
from edgek.procedures.manifests.compose import local_node
from edgek.projects.compose.draft import Site, dns_name
from edgek.projects.compose.host import Host, Ungranted
from edgek.projects.compose.translate import translate
from edgek.sources.tree import Tree
from edgek.util.humanize import binary_size, table


class VolumeMount(NamedTuple):
    service: str
    target: str  # the path in the container
    name: str  # Docker's for the volume


class Volume(NamedTuple):
    """One of Docker's, with a service that mounts it and the path there."""

    name: str
    path: str
    service: str
    target: str
    size_bytes: int


@define
class Carried:
    """What a project gets of Traefik's, beside what its labels say."""

    docs: list[Doc] = Factory(list)  # Secrets and Middlewares, which no later apply removes
    ports: dict[str, list[int]] = Factory(dict)  # by image, the TCP ports of its EXPOSE
    reminders: list[str] = Factory(list)  # what the person has to do afterwards

    def added_to(self, host: Host) -> Host:
        """Return a project's state as it will be with these objects."""
        names = {doc["metadata"]["name"] for doc in self.docs}  # Their endings differ by kind.
        return evolve(
            host,
            middlewares={*host.middlewares, *names},
            tls_secrets={*host.tls_secrets, *names},
            ports_of=lambda image, _pull: self.ports.get(image),
        )


@define
class ProjectPlan:
    record: AdoptionRecord  # It is not stored yet.
    found: list[Container]  # all of the project's
    source: source.ProjectSource
    mounts: Sequence[VolumeMount] = ()  # of the services that edgek is to run
    images: dict[str, Image] = Factory(dict)  # by service
    volumes: dict[str, Volume] = Factory(dict)  # by the claim that gets it
    folders: dict[str, int | None] = Factory(dict)  # with their sizes
    grants: list[str] = Factory(list)  # commands
    opens_ufw: bool = False  # One of them is a grant `ufw` that the project does not have yet.
    notes: list[str] = Factory(list)
    host_notes: list[str] = Factory(list)  # Other projects may have the same, which is said once.
    doubts: list[str] = Factory(list)  # A person has to accept these.
    carried: Carried = Factory(Carried)  # from Traefik
    problems: list[Failure] = Factory(list)  # Each of these refuses the project.

    @contextmanager
    def checking(self) -> Iterator[None]:
        """Add a failure in the block to the problems, so that one refusal can list them all."""
        try:
            yield
        except Failure as failure:
            self.problems.append(failure)
        except Invalid as invalid:
            self.problems.append(as_failure(invalid))

    def binds(self, service: str) -> dict[str, bool]:
        """Return each path of the host that the files mount, and whether the service may write."""
        project = self.source.project
        found: dict[str, bool] = {}
        for mount in project.doc["services"][service].get("volumes", ()):
            if mount["type"] == "bind":
                path = os.path.realpath(project.path(mount["source"]))
                found[path] = found.get(path) or not mount.get("read_only")
        return found

    def objects(
        self,
        host: Host,
        warnings: list[FieldError] | None = None,
        ungranted: Ungranted | None = None,
    ) -> list[Doc]:
        """Translate the project, with its images pinned to those that Docker runs."""
        project = self.source.project
        ran = {dns_name(s): i for s, i in self.images.items()}
        declared = {image.written: image.volumes for image in ran.values()}
        host = evolve(self.carried.added_to(host), volumes_of=lambda image, _pull: declared[image])
        site = Site(Tree(), project.folder, local_node(), host)
        written = translate(project, site, [] if warnings is None else warnings, ungranted)
        docs = [it.value for it in written]
        for doc in docs:
            own = (ran[container["name"]] for container, _ in cluster.containers_of([doc]))
            pinned = (i for i in own if i.name != i.written and "@" not in i.written)
            first = [f"{i.written}={i.name.removeprefix(BY_DIGEST)}" for i in pinned]
            if first:
                doc["metadata"].setdefault("annotations", {})[FIRST] = " ".join(first)
        return [docs[0], *self.carried.docs, *docs[1:]]


def as_failure(invalid: Invalid) -> Failure:
    """Return a failure that lists what is wrong in a project's files."""
    return Failure("\n".join(map(str, invalid.errors)) or invalid.message)


def lines(plan: ProjectPlan) -> Iterator[str]:
    """Yield the lines that show a plan to the user."""
    record = plan.record
    renamed = f", as {record.namespace}" if record.namespace != record.project else ""
    yield f"{record.project} ({record.folder}) moves to edgek{renamed}."
    rows = [
        ("  Service", service, binary_size(image.size_bytes), image.written)
        for service, image in plan.images.items()
    ]
    for path, size in plan.folders.items():
        shown_size = "?" if size is None else binary_size(size)
        rows.append(("  Folder", path, shown_size, "stays in place"))
    for claim, volume in plan.volumes.items():
        copied = f"is copied into the claim {claim}"
        rows.append(("  Volume", volume.name[:40], binary_size(volume.size_bytes), copied))
    if rows:
        yield table(rows).rstrip()
    yield f"  Room needed: {binary_size(room_needed(plan))}"
    yield from (f"  Grant: {command}" for command in plan.grants)
    yield from (f"  Note: {messages.indented(note)}" for note in plan.notes)
    yield from (f"  In doubt: {messages.indented(doubt)}" for doubt in plan.doubts)
    yield ""


def room_needed(*plans: ProjectPlan) -> int:
    """Return the bytes that the copies of the images and volumes will take."""
    by_id = {image.id: image.size_bytes for plan in plans for image in plan.images.values()}
    copied = (volume.size_bytes for plan in plans for volume in plan.volumes.values())
    return sum(by_id.values()) + sum(copied)
