"""Turns a newly imported image into an update, in a project with a history. It is pure.

Such a project records an imported image by its id, so a crash or a reboot starts the same image.
The newest import comes with `edgek compose up`, or with the workload's next template, as after
`rollout restart` or an edit. It also comes with `delete -f` and `apply`, but not with `stop` and
`start`.
"""

from __future__ import annotations

from edgek.api.core import Node
from edgek.api.kinds.image import Image
from edgek.api.kinds.restorepoint import ImageVersion
from edgek.api.stored import digests
from edgek.api.stored.update_record import update_of, wanted
from edgek.api.workload import Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.scheduling.images import architecture, chosen
from edgek.projects.updates import history, probation
from edgek.util.classes import evolve


def newest(reference: str, snapshot: Snapshot) -> dict[str, str]:
    """Return the id of the newest import under this name, for each architecture of the nodes."""
    named = snapshot.indexed(Image, "reference", reference)
    hosts = sorted({architecture(node) for node in snapshot.list(Node)})
    images = {host: chosen(named, host) for host in hosts}
    return {host: image.spec.id for host, image in images.items() if image}


def version_of(reference: str, image_id: str) -> ImageVersion:
    """Return what identifies an imported image in a project's history."""
    return ImageVersion(image=reference, digests=(digests.of_import(image_id),), ids=(image_id,))


def with_new_imports(workload: Workload, snapshot: Snapshot, node: str) -> Workload:
    """Return the workload with an update to its newer imports if its template is new, or else the
    workload itself."""
    updated = with_newest_imports(workload, snapshot, node)
    is_due = updated is not workload and _has_new_template(workload, snapshot)
    return updated if is_due else workload


def with_newest_imports(workload: Workload, snapshot: Snapshot, node: str) -> Workload:
    """Return the workload with an update to its newer imports, or itself if it has none. An import
    that was undone is not taken."""
    project = history.of(workload.key.namespace, snapshot)
    if project is None or not history.takes_points(workload, snapshot):
        return workload
    record = digests.record_of(workload)
    due: dict[str, str] = {}
    ids = dict(record.ids)
    for reference, recorded in digests.every(workload).items():
        imported = newest(reference, snapshot)
        new_id = _changed_import_id(imported, recorded[0], record)
        if not new_id or _is_adopted(recorded[0], record, snapshot):
            continue
        if not history.is_undone(project, version_of(reference, new_id)):
            due[reference] = digests.of_import(new_id)
            ids |= {f"{host} {due[reference]}": image_id for host, image_id in imported.items()}
    if not due:
        return workload
    return digests.taken(digests.with_record(workload, evolve(record, ids=ids), node), due, node)


def _changed_import_id(imported: dict[str, str], digest: str, record: digests.Digests) -> str:
    """Return the id of an import that differs from what its architecture has run, or ""."""
    for host, image_id in imported.items():
        if record.ids.get(f"{host} {digest}", image_id) != image_id:
            return image_id
    return ""


def _is_adopted(digest: str, record: digests.Digests, snapshot: Snapshot) -> bool:
    """Return whether `edgek adopt` has named the image after its id.

    It does so when the image's own name already refers to another project's import."""
    names = (image.spec.name for image in snapshot.list(Image))
    return record.is_import(digest) and any(name.endswith(f"/{digest}") for name in names)


def _has_new_template(workload: Workload, snapshot: Snapshot) -> bool:
    """Return whether no controller has acted on the wanted template since the workload began."""
    update = update_of(workload)
    earlier = probation.stored_templates(workload, snapshot)
    if earlier and update and probation.is_current(update, workload):
        return False
    return not any(probation.is_same(template, wanted(workload)) for template in earlier)
