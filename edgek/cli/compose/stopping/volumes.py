"""Chooses the claims that `down -v` and `rm -v` delete, and puts their data into the trash."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, NamedTuple

import click

from edgek.api.document import Doc
from edgek.api.meta import ObjectKey
from edgek.api.relations.pruning import PROJECT
from edgek.cli.compose import progress
from edgek.cli.compose.context import ComposeContext
from edgek.cli.compose.services import Service
from edgek.cli.console import Terminal
from edgek.cli.objects.delete import delete_all
from edgek.cli.output.formats import warn
from edgek.client import caller, kinds
from edgek.client.console import Choice, Question, decide
from edgek.client.watching import Deadline, timed_out, until
from edgek.procedures import unsent_results, way_back
from edgek.projects.compose.names import dns_name

if TYPE_CHECKING:
    from edgek.projects.compose.project import Project

CLAIM = "PersistentVolumeClaim"
FOLDER = "edgek.dev/folder"  # as in `api/kinds/persistentvolumeclaim.py`
IMAGE_VOLUME = "edgek.dev/compose-image-volume"  # as in `compose/host.py`
DELETION_S = 60.0


class _Mount(NamedTuple):
    claim: str
    is_anonymous: bool  # The claim is named after the service and the path.


def removable(
    context: ComposeContext, project: Project | None, going: Sequence[Service], *, whole: bool
) -> list[Doc]:
    """Return the volumes of these services or, with `whole`, also all that the file has.

    As in Docker, the volume that a service had under a former name stays, unless there is no file.
    """
    claims = _volumes(context, project)
    names = {mount.claim for mount in _mounts(going)}
    if whole and project is None:
        return claims
    if whole and project:
        names |= _declared(project).keys()
        for key, service in project.doc["services"].items():
            unnamed = (mount for mount in service.get("volumes", ()) if not mount.get("source"))
            names |= {dns_name(key + mount["target"]) for mount in unnamed}
            names |= {_name(claim) for claim in claims if _image_service(claim) == dns_name(key)}
    return [claim for claim in claims if _name(claim) in names]


def anonymous(
    context: ComposeContext, project: Project | None, going: Sequence[Service]
) -> list[Doc]:
    """Return the anonymous volumes of these services.

    Only the file tells a volume named `db-data` from an anonymous one of `db` at /data."""
    mounts = list(_mounts(going))
    mounted = {mount.claim for mount in mounts}
    unnamed = set()
    if project:
        unnamed = {mount.claim for mount in mounts if mount.is_anonymous}
    claims = [claim for claim in _volumes(context, project) if _name(claim) in mounted]
    claims = [claim for claim in claims if _name(claim) not in _declared(project)]
    return [claim for claim in claims if _image_service(claim) or _name(claim) in unnamed]


def unused(claims: Sequence[Doc], staying: Sequence[Service]) -> list[Doc]:
    """Return the claims that none of these services mounts, and warn of the others."""
    in_use = {mount.claim for mount in _mounts(staying)}
    for name in sorted(in_use.intersection(map(_name, claims))):
        warn(f"the volume {name} is still in use, so it stays")
    return [claim for claim in claims if _name(claim) not in in_use]


def chosen_without_files(context: ComposeContext, claims: Sequence[Doc]) -> list[Doc]:
    """Return the claims if a person chooses to remove them, although an unread file may call them
    external, and none if they are to stay. Raises Undecided."""
    names = list(map(_name, claims))
    fact = f"without the Compose file, -v may remove external volumes: {', '.join(names)}"
    keep = Choice("k", "keep the volumes", caller.current.again(without=["--volumes"]))
    remove = Choice("r", "remove them too", _in_two_steps(context, names))
    question = Question([fact], [keep, remove], "name a readable file with -f")
    choice = decide(Terminal(), question, yes=False, dry_run=context.dry_run)
    return list(claims) if choice == remove else []


def confirm_loss_of_results(
    context: ComposeContext, claims: Sequence[Doc], added: Sequence[str] = ()
) -> None:
    """Raise Undecided if a Job's results are on their way to a claim, unless a person agrees.

    The refusal repeats the command with the words in `added`."""
    names = list(map(_name, claims))
    unsent_results.confirm_loss(
        context.client,
        Terminal(),
        [ObjectKey(CLAIM, context.namespace, name) for name in names],
        lambda _: _in_two_steps(context, names, "--force", added=added),
        dry_run=context.dry_run,
    )


def _in_two_steps(
    context: ComposeContext, claims: Sequence[str], *flags: str, added: Sequence[str] = ()
) -> str:
    """Return the line that repeats the command without -v, and then deletes these claims."""
    targets = [f"pvc/{name}" for name in claims]
    targets += [f"volumereplica/{_name(doc)}" for doc in _replicas(context, claims)]
    delete = caller.current.other("delete", "-n", context.namespace, *targets, *flags)
    return f"{caller.current.again(*added, without=['--volumes'])} && {delete}"


def _replicas(context: ComposeContext, claims: Sequence[str]) -> list[Doc]:
    """Fetch the replicas that the file gave these claims."""
    return [doc for doc in _own(context, "VolumeReplica") if doc["spec"]["claimName"] in claims]


def trash(context: ComposeContext, claims: Sequence[Doc]) -> None:
    """Delete the claims with the replicas that the file gave them, and print the way back."""
    if not claims:
        return
    client = context.client
    namespace = context.namespace
    names = list(map(_name, claims))
    delete_all(client, [*claims, *_replicas(context, names)], dry_run=context.dry_run)
    for name in names:
        if not context.dry_run:
            _wait_gone(context, name)
        progress.report(context, name, "Removed", kind="Volume")
    bound = [claim for claim in claims if claim["spec"].get("volumeName")]
    if bound and not context.dry_run:
        lines = [
            "The data and its snapshots stay in the trash for a day.",
            "No restore point has these volumes any more.",
            "To get the data back, even after the next `up`, an administrator runs:",
        ]
        for claim in bound:
            command = way_back.recover(namespace, _name(claim), claim["spec"]["volumeName"])
            lines.append(f"  {command}")
        click.echo("\n".join(lines), err=True)


def _wait_gone(context: ComposeContext, name: str) -> None:
    """Wait until a deleted claim is gone, so that `up` can make a new one. Raises Failure."""
    namespace = context.namespace
    deadline = Deadline(DELETION_S)
    if not until(context.client, kinds.find(CLAIM), namespace, name, lambda doc: not doc, deadline):
        raise timed_out(f"the volume {name} to be removed", f"pvc/{name} -n {namespace}")


def _volumes(context: ComposeContext, project: Project | None) -> list[Doc]:
    """Fetch the project's claims, except those of bind mounts and external volumes."""
    declared = _declared(project)

    def is_volume(claim: Doc) -> bool:
        if FOLDER in claim["metadata"].get("annotations", {}):
            return False
        docker_name = dns_name(f"{context.name}_{_name(claim)}")
        for name in (_name(claim), docker_name):
            if name in declared:
                return not declared[name].get("external")
        return _name(claim).partition("-")[0] not in ("bind", "folder")

    return list(filter(is_volume, _own(context, CLAIM)))


def _own(context: ComposeContext, kind: str) -> list[Doc]:
    """Fetch the objects of one kind that the project's file has made."""
    path = f"{kinds.find(kind).path(context.namespace)}?labelSelector={PROJECT}"
    return [{"kind": kind, **doc} for doc in context.client.get(path)["items"]]


def _declared(project: Project | None) -> dict[str, Doc]:
    """Return the file's named volumes, by the names of their claims."""
    section = project.doc.get("volumes", {}) if project else {}
    return {dns_name(volume.get("name") or key): volume for key, volume in section.items()}


def _mounts(services: Iterable[Service]) -> Iterator[_Mount]:
    """Yield the mounts of claims in the pods of these services."""
    for service in services:
        spec = service.workload["spec"]["template"]["spec"]
        sources = {v["name"]: v.get("persistentVolumeClaim") for v in spec.get("volumes", ())}
        for mount in (m for c in spec["containers"] for m in c.get("volumeMounts", ())):
            if source := sources[mount["name"]]:
                claim = source["claimName"]
                yield _Mount(claim, claim == dns_name(service.name + mount["mountPath"]))


def _image_service(claim: Doc) -> str:
    """Return the service for whose image's VOLUME the claim was made, or ""."""
    return str(claim["metadata"].get("annotations", {}).get(IMAGE_VOLUME, "").partition(":")[0])


def _name(claim: Doc) -> str:
    return str(claim["metadata"]["name"])
