"""Remembers what `edgek compose pull` has fetched, until `up` or `run` asks for it. Pure.

Each pull is a record on the project's Namespace, which outlasts the services. No controller and no
pod reads it, so a pull changes nothing that runs.
"""

from __future__ import annotations

import orjson

from edgek.api import records
from edgek.api.core import Namespace
from edgek.api.kinds.restorepoint import ImageVersion
from edgek.api.meta import ObjectKey
from edgek.api.stored import digests
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.runtime.naming import short_hash
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.projects.project import updatable
from edgek.projects.updates import history
from edgek.projects.updates.records import imports, versions
from edgek.util.classes import asdict, fields_dict, frozen

PREFIX = f"{records.PREFIX}pulled-"  # followed by a hash of the image's name
RECORDS_MAX = 100  # of one project. The oldest give way.


@frozen(kw_only=True)
class Pull:
    """The image that a tag named when it was last pulled."""

    digest: str
    id: str  # on the host that pulled it
    at: float  # in seconds since the epoch
    over: list[str]  # the digests that the project's services had for the tag then


def record(
    namespace: Namespace, name: str, digest: str, image_id: str, snapshot: Snapshot, now: float
) -> tuple[Write, ...]:
    """Return the write that remembers a pull of the tag `name`."""
    in_use = _digests_in_use(namespace.key.name, name, snapshot)
    pull = Pull(digest=digest, id=image_id, at=now, over=sorted(in_use))
    known = _pulls(namespace)
    by_age = sorted(known, key=lambda key: known[key].at)
    changes: dict[str, str | None] = dict.fromkeys(by_age[: 1 - RECORDS_MAX])
    changes[_key(name)] = orjson.dumps(asdict(pull)).decode()
    return edit(namespace, with_annotations(namespace, changes))


def latest(project: str, name: str, snapshot: Snapshot) -> ImageVersion | None:
    """Return the image that was last pulled under this name.

    Return None if an update or an import came after the pull, which would now be a downgrade."""
    namespace = snapshot.get(Namespace, "", project)
    pull = _pulls(namespace).get(_key(name)) if namespace else None
    if pull is None or imports.newest(name, snapshot):
        return None
    if not _digests_in_use(project, name, snapshot) <= {pull.digest, *pull.over}:
        return None
    return ImageVersion(image=name, digests=(pull.digest,), ids=(pull.id,))


def for_one_off(service: ObjectKey, name: str, snapshot: Snapshot) -> ImageVersion:
    """Return the image that the next `up` would give the service for this name in its file.

    If the returned image has no digests, its name is resolved as usual."""
    own = history.of(service.namespace, snapshot)
    pulled = latest(service.namespace, name, snapshot)
    if pulled and not (own and history.is_undone(own, pulled)):
        return pulled
    present = versions.present(service.namespace, snapshot)
    own_first = sorted(present, key=lambda key: key != service)
    namesakes = (image for key in own_first for image in present[key].images if image.image == name)
    image = next(namesakes, None)
    if image is None and own:
        image = history.substitute_for(own, name)
    if image is None:
        return ImageVersion(image=name)
    return ImageVersion(image=image.image) if imports.newest(image.image, snapshot) else image


def _digests_in_use(project: str, name: str, snapshot: Snapshot) -> set[str]:
    """Return the digests of a tag that the project's services run, want or would go back to."""
    own = history.of(project, snapshot)
    good = own.spec.workloads if own else ()
    every = (*good, *versions.present(project, snapshot).values())
    images = (image for version in every for image in version.images if image.image == name)
    wanted = (digests.of(workload).get(name) for workload in updatable(snapshot, project))
    return {*(image.digests[0] for image in images if image.digests), *filter(None, wanted)}


def _pulls(namespace: Namespace) -> dict[str, Pull]:
    """Return the project's pulls, by the names of their annotations."""
    annotations = namespace.metadata.annotations
    return {key: _read(text) for key, text in annotations.items() if key.startswith(PREFIX)}


def _key(name: str) -> str:
    """Return the name of the annotation that records the pull of an image."""
    return PREFIX + short_hash(name, length=12)


def _read(text: str) -> Pull:
    return Pull(**{k: v for k, v in orjson.loads(text).items() if k in fields_dict(Pull)})
