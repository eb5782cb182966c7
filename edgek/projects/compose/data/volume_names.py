"""Refuses a new use of another project's volume. Pure.

In Docker, two projects that give a volume one name share it. A claim belongs to one namespace, so
the second project would start on an empty volume. A project that has its claim keeps it.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from edgek.api.document import Doc, Document, annotations_of
from edgek.api.kinds.persistentvolumeclaim import FOLDER, IMAGE_VOLUME
from edgek.projects.compose.data.in_docker import volume_name
from edgek.projects.compose.draft import PROJECT, Draft, Node, dns_name

DOCKER_NAME = "edgek.dev/compose-volume"  # on a named volume's claim: its name in Docker


def of(docs: Iterable[Document]) -> dict[tuple[str, str], str]:
    """Return the name in Docker of each project's volume among these objects, by namespace and
    claim. It is "" if the claim is from before such names were noted."""
    names = {}
    for doc in docs:
        meta, marks = doc["metadata"], annotations_of(doc)
        is_claim = doc["kind"] == "PersistentVolumeClaim" and PROJECT in (meta.get("labels") or {})
        if is_claim and FOLDER not in marks and IMAGE_VOLUME not in marks:
            names[meta["namespace"], meta["name"]] = marks.get(DOCKER_NAME, "")
    return names


def check(draft: Draft, key: str, claim: str) -> bool:
    """Refuse a volume without a claim whose name another project has. Return whether it passed."""
    host = draft.site.host
    if host.volume_names is None or claim in host.claims:
        return True
    volume = draft.root["volumes"][key]
    is_stated = bool(volume["name"] or volume["external"])
    name = _docker_name(draft, key)
    owners = _owners(host.volume_names, name, is_stated=is_stated) - {draft.namespace}
    if not owners:
        return True
    message = f"the project {min(owners)} has the volume {name}, and projects cannot share one"
    hint = "mount the same folder of the host in both, or give this volume a `name` of its own"
    draft.refuse(_stated_at(volume), message, hint)
    return False


def note(draft: Draft, key: str, claim: Doc) -> None:
    """Write a volume's name in Docker on its claim. An older claim stays as it is."""
    host, name = draft.site.host, claim["metadata"]["name"]
    if host.volume_names is None:
        return
    if name not in host.claims or host.volume_names.get((draft.namespace, name)):
        claim["metadata"].setdefault("annotations", {})[DOCKER_NAME] = _docker_name(draft, key)


def _docker_name(draft: Draft, key: str) -> str:
    return volume_name(draft.name, key, draft.root["volumes"][key].value or {})


def _owners(known: Mapping[tuple[str, str], str], name: str, *, is_stated: bool) -> set[str]:
    """Return the projects that have a volume of this name.

    An older claim is named after its volume's `name` or after its key, so both count. They count
    only against a name that a file states, since PROJECT_KEY is often another project's key."""
    owners = {project for (project, _), noted in known.items() if noted == name}
    for (project, claim), noted in known.items():
        if is_stated and not noted and dns_name(name) in (claim, dns_name(f"{project}_{claim}")):
            owners.add(project)
    return owners


def _stated_at(volume: Node) -> Node:
    return volume["name"] or volume["external"] or volume
