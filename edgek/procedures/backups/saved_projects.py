"""Completes a point in time with projects and images of older ones. The functions are pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from dataclasses import replace

from edgek.api.answers.backups import RepositoryPoint
from edgek.api.document import Doc
from edgek.api.stored import project_record
from edgek.client.failure import Failure
from edgek.cluster.store.api import key_in
from edgek.host.runtime import image_names
from edgek.procedures.backups.archive import Backup, SavedImage
from edgek.procedures.backups.omissions import concerns
from edgek.storage.backup.plan import CLAIM, NAMED_BY, VOLUME, strings


def partial(point: RepositoryPoint, found: Backup) -> list[str]:
    """Return the projects of which the point lacks the data of a claim.

    The system's namespace is no project: it has the records of all, and the repository's keys."""
    listed = {part["snapshot"] for part in point["claims"]}
    snapshots = {item["name"]: item["snapshot"] for item in found.volumes}
    projects = set()
    for claim in (doc for doc in found.objects if doc["kind"] == CLAIM):
        project = claim["metadata"]["namespace"]
        volume = claim["spec"].get("volumeName")
        was_removed = volume in snapshots and snapshots[volume] not in listed
        has_failed = volume and volume not in snapshots and _has_gap(found, project)
        if was_removed or has_failed:
            projects.add(project)
    return sorted(projects - {project_record.NAMESPACE})


def with_data(found: Backup) -> list[str]:
    """Return the projects of which the backup has a volume."""
    return sorted({item["namespace"] for item in found.volumes} - {"", project_record.NAMESPACE})


def _has_gap(found: Backup, project: str) -> bool:
    return any(concerns(found, problem, project, ()) for problem in found.missing)


def may_be_whole(point: RepositoryPoint, project: str) -> bool:
    """Return whether the listing says that a point has data of the project, and all of it."""
    has_data = any(part["claim"].startswith(f"{project}/") for part in point["claims"])
    return has_data and (point["complete"] or project in point.get("projects", ()))


def fits(found: Backup, older: Backup, project: str) -> bool:
    """Return whether no volume of the older project has since gone to another one."""
    taken = {key_in(doc) for doc in found.objects if _project_of(doc) != project}
    return not any(key_in(doc) in taken for doc in older.objects if _project_of(doc) == project)


def with_project(found: Backup, older: Backup, project: str) -> Backup:
    """Return the backup with the project's objects, data and images of an older one.

    Raises Failure unless that `fits`."""
    if not fits(found, older, project):
        message = f"nothing was changed: a volume of {project} has since gone to another project"
        raise Failure(message, "take the newest backup, or take all of an older one with --point")
    own = [doc for doc in older.objects if _project_of(doc) == project]
    others = [doc for doc in found.objects if _project_of(doc) != project]
    volumes = [item for item in found.volumes if item["namespace"] != project]
    volumes += (item for item in older.volumes if item["namespace"] == project)
    missing = [problem for problem in found.missing if not concerns(found, problem, project, ())]
    objects = [*others, *own, *_lacking_context(own, older, others)]
    mixed = replace(found, objects=objects, volumes=volumes, missing=missing)
    present = {item["name"] for item in found.images}
    shared = present & _image_names(doc for doc in others if _project_of(doc))
    # A history asks for an image by its digest, which is the name of an adopted one.
    by_digest = {i["name"] for i in older.images if i["name"].startswith(image_names.BY_DIGEST)}
    names = (_image_names(own) | by_digest) - shared
    return _with_images(mixed, older, names.intersection(item["name"] for item in older.images))


def without(found: Backup, projects: Collection[str]) -> Backup:
    """Return the backup without these projects, and without the images that only they name."""
    gone = [doc for doc in found.objects if _project_of(doc) in projects]
    objects = [doc for doc in found.objects if _project_of(doc) not in projects]
    volumes = [item for item in found.volumes if item["namespace"] not in projects]
    missing = [t for t in found.missing if not any(concerns(found, t, p, ()) for p in projects)]
    names = _image_names(gone) - _image_names(doc for doc in objects if _project_of(doc))
    rest = replace(found, objects=objects, volumes=volumes, missing=missing)
    return _with_images(rest, replace(found, objects=[], images=[]), names)


def only(found: Backup, project: str) -> Backup:
    """Return the backup without the other projects."""
    others = {_project_of(doc) for doc in found.objects} - {"", project}
    return without(found, others)


def _project_of(doc: Doc) -> str:
    """Return the project that an object belongs to, or "" for one of the whole cluster."""
    key = key_in(doc)
    if project_record.is_record(key):
        return key.name.removeprefix(project_record.NAME_PREFIX).partition(".")[0]
    if key.kind == VOLUME:
        return str((doc["spec"].get("claimRef") or {}).get("namespace", ""))
    return key.name if key.kind == "Namespace" else key.namespace


def _lacking_context(own: Sequence[Doc], older: Backup, others: Sequence[Doc]) -> list[Doc]:
    """Return the classes that the project names, and the Nodes that tell its folders' grants, as
    far as the newer objects no longer have them."""
    wanted = {(kind, name) for kind, field in NAMED_BY.items() for name in strings(own, field)}
    volumes = {doc["metadata"]["name"] for doc in own if doc["kind"] == VOLUME}
    wanted |= {("Node", item["node"]) for item in older.volumes if item["name"] in volumes}
    wanted -= {(doc["kind"], doc["metadata"]["name"]) for doc in others}
    return [doc for doc in older.objects if (doc["kind"], doc["metadata"]["name"]) in wanted]


def _image_names(docs: Iterable[Doc]) -> set[str]:
    references = {text for doc in docs for text in strings(doc, "image")}
    return {name for reference in references for name in image_names.meanings(reference)}


def _with_images(found: Backup, older: Backup, names: set[str]) -> Backup:
    """Return the backup in which these names mean the images of the older one."""

    def is_named(doc: Doc) -> bool:
        return doc["kind"] == "Image" and doc["spec"]["name"] in names

    objects = [doc for doc in found.objects if not is_named(doc)]
    objects += filter(is_named, older.objects)
    images = [item for item in found.images if item["name"] not in names]
    images += (item for item in older.images if item["name"] in names)
    return _having(replace(found, objects=objects), images, names)


def with_lacking_images(found: Backup, points: Sequence[RepositoryPoint]) -> Backup:
    """Return the backup with those of its missing images that any other point has."""
    snapshots = {part["image"]: part["snapshot"] for point in points for part in point["images"]}
    saved = {(item["name"], item["id"]) for item in found.images}
    specs = (doc["spec"] for doc in found.objects if doc["kind"] == "Image")
    added = [
        SavedImage(
            path="",
            name=spec["name"],
            id=spec["id"],
            architecture=spec["architecture"],
            snapshot=snapshots[spec["id"]],
        )
        for spec in specs
        if spec["id"] in snapshots and (spec["name"], spec["id"]) not in saved
    ]
    return _having(found, [*found.images, *added], {item["name"] for item in added})


def _having(found: Backup, images: Sequence[SavedImage], gained: set[str]) -> Backup:
    """Return the backup with these images. The `gained` names are no longer missing."""
    facts = found.missing_facts
    missing = [text for text in found.missing if facts.get(text, {}).get("image") not in gained]
    numbered = [item | {"path": f"images/{number}"} for number, item in enumerate(images)]
    return replace(found, images=numbered, missing=missing)
