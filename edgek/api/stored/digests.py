"""The record of the digests that a workload's image tags stand for. The spec keeps the tags.

A tag's first digest is only in the record, so recording it changes no template. The digest of an
update is also stamped on the template as the controllers read it, which makes a new revision. A pod
runs the digest in its stamp, or else the first one. An earlier template thus keeps its own images.
An imported image is recorded only in a project with a history, with its id in place of a digest.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from functools import lru_cache
from hashlib import blake2b
from typing import Any, cast

import orjson

from edgek.api import records
from edgek.api.codec import unstructure_part
from edgek.api.meta import Object
from edgek.api.pod import Pod, PodTemplateSpec
from edgek.api.podspec.spec import map_containers
from edgek.api.stored import restarts
from edgek.api.workload import Workload
from edgek.util.classes import asdict, evolve, field, fields_dict, frozen

PREFIX = f"{records.PREFIX}digests-"  # followed by a hash of the writing node's name
STAMP = "edgek.dev/image-digests"  # an annotation of the pods: "IMAGE=DIGEST ..."
FIRST = "edgek.dev/first-digests"  # on a workload, as a stamp: what it ran before `edgek adopt`
RESTARTED = "kubectl.kubernetes.io/restartedAt"


@frozen(kw_only=True)
class Digests:
    count: int = 0  # of the updates
    serial: int = 0  # Every write raises it.
    # By `keys_of`: every digest of the image that a pod first ran. Podman does not say which one
    # is the index's, and a copy from another host has one that no registry knows.
    first: dict[str, list[str]] = field(factory=dict)
    taken: dict[str, str] = field(factory=dict)  # by `keys_of`: the digest of the last update
    template: str = ""  # the hash of the template that the last update was made for
    ids: dict[str, str] = field(factory=dict)  # "ARCHITECTURE DIGEST" -> the image's id
    proven: dict[str, list[str]] = field(factory=dict)  # by image: the last two that ran well
    # By image: every digest of one that was rolled back, once the template no longer asks for it.
    failed: dict[str, list[str]] = field(factory=dict)
    versions: dict[str, str] = field(factory=dict)  # by digest: the image's version label
    # By container: an undone image that the spec names, and the image that runs in its place.
    stand_ins: dict[str, list[str]] = field(factory=dict)

    def is_import(self, digest: str) -> bool:
        """Return whether the digest is an imported image's id, which no registry knows."""
        return digest in map(of_import, self.ids.values())

    def text(self) -> str:
        """Return the record as the value of an annotation."""
        return orjson.dumps(asdict(self)).decode()


def of_import(image_id: str) -> str:
    """Return what a record has in place of the digest of an imported image."""
    return f"sha256:{image_id}"


def record_of(workload: Object) -> Digests:
    return merged(workload.metadata.annotations)


def merged(said: Mapping[str, str]) -> Digests:
    """Return the record in these annotations. After a partition, that of the side with more
    updates counts."""
    texts = sorted(text for key, text in said.items() if key.startswith(PREFIX))
    last = max(map(_read, texts), key=lambda r: (r.count, r.serial), default=_read("{}"))
    if texts or FIRST not in said:
        return last
    return Digests(first={image: [digest] for image, digest in _entries(said[FIRST]).items()})


def has_record(workload: Object) -> bool:
    return any(key.startswith((PREFIX, FIRST)) for key in workload.metadata.annotations)


def keys_of(template: Pod | PodTemplateSpec) -> dict[str, str]:
    """Return the record's key for each image that is named by a tag. With the pull policy
    Always, `rollout restart` makes a new key, so that the tag is fetched again."""
    at = template.metadata.annotations.get(RESTARTED, "")
    containers = (*template.spec.init_containers, *template.spec.containers)
    always = {c.image for c in containers if at and c.image_pull_policy == "Always"}
    images = (c.image for c in containers if c.image)
    return {i: f"{i} {at}" if i in always else i for i in images if "@" not in i}


def pullable(template: Pod | PodTemplateSpec) -> list[str]:
    """Return the images that are named by a tag and may be pulled."""
    allowed = {c.image for c in template.spec.every_container if c.image_pull_policy != "Never"}
    return [image for image in keys_of(template) if image in allowed]


def names_in(template: PodTemplateSpec) -> set[str]:
    return {container.image for container in template.spec.every_container if container.image}


def stamp_of(template: PodTemplateSpec) -> dict[str, str]:
    """Return the digests that updates have stamped on the template, by image."""
    return _entries(template.metadata.annotations.get(STAMP, ""))


def with_images(template: PodTemplateSpec, images: Mapping[str, str]) -> PodTemplateSpec:
    """Return the template with these images, which are given by the names of their containers."""
    spec = map_containers(template.spec, lambda c: evolve(c, image=images.get(c.name, c.image)))
    return evolve(template, spec=spec)


def with_stand_ins(workload: Workload) -> PodTemplateSpec:
    """Return the spec's template, with the images that run in place of undone ones."""
    template = workload.template()
    stand_ins = record_of(workload).stand_ins
    if not stand_ins:
        return template
    named = {container.name: container.image for container in template.spec.every_container}
    images = {name: runs for name, (undone, runs) in stand_ins.items() if named.get(name) == undone}
    return with_images(template, images)


def run_by(template: Pod | PodTemplateSpec, record: Digests) -> dict[str, list[str]]:
    """Return the digests of each image of a pod or a stamped template, if it has any."""
    stamp = _entries(template.metadata.annotations.get(STAMP, ""))
    keys = keys_of(template).items()
    known = {each[0]: each for each in record.first.values()}
    found = {i: record.first.get(key, []) for i, key in keys}
    found |= {i: known.get(digest, [digest]) for i, digest in stamp.items() if i in found}
    return {image: digests for image, digests in found.items() if digests}


def every(workload: Workload) -> dict[str, list[str]]:
    """Return all digests of each image that the wanted template runs. None of them is newer."""
    return run_by(stamped(workload).template(), record_of(workload))


def of(workload: Workload) -> Mapping[str, str]:
    """Return the digest, as "sha256:...", of each image that the wanted template runs."""
    return {image: digests[0] for image, digests in every(workload).items()}


def taken(workload: Workload, digests: Mapping[str, str], node: str) -> Workload:
    """Return the workload with a record whose wanted template runs these digests."""
    old, keys = record_of(workload), keys_of(with_stand_ins(workload))
    new = {keys[image]: digest for image, digest in digests.items() if image in keys}
    record = evolve(old, count=old.count + 1, taken=old.taken | new, template=_hash(workload))
    failed = {image: each for image, each in old.failed.items() if image not in digests}
    return with_record(workload, evolve(record, failed=failed), node)


def undone(
    workload: Workload,
    stamp: str,
    node: str,
    failed: Mapping[str, list[str]],
    *,
    is_update: bool = True,
) -> Workload:
    """Return the workload with the digests of the earlier revision that had this stamp."""
    old, keys = record_of(workload), keys_of(workload.template())
    others = {key: digest for key, digest in old.taken.items() if key not in keys.values()}
    back = {keys[image]: digest for image, digest in _entries(stamp).items() if image in keys}
    bad = old.failed | {image: each for image, each in failed.items() if image in keys}
    if others | back == old.taken and (bad == old.failed or not is_update):
        return workload
    template = _hash(workload) if is_update else ""
    record = evolve(old, count=old.count + 1, taken=others | back, template=template, failed=bad)
    return with_record(workload, record, node)


def undone_for_former_tags(workload: Workload, good: PodTemplateSpec, node: str) -> Workload:
    """Return the workload with the digests of `good` for the tags that it no longer names.

    Otherwise, putting such a tag back would bring back the digest that was rolled back."""
    old = record_of(workload)
    named = keys_of(workload.template())
    stamp = _entries(good.metadata.annotations.get(STAMP, ""))
    digests = dict(old.taken)
    failed = dict(old.failed)
    for image, key in keys_of(good).items():
        if image not in named and key in digests and digests[key] != stamp.get(image):
            failed[image] = [digests.pop(key)]
            if image in stamp:
                digests[key] = stamp[image]
    if digests == old.taken:
        return workload
    record = evolve(old, count=old.count + 1, taken=digests, template="", failed=failed)
    return with_record(workload, record, node)


def is_taken(workload: Workload) -> bool:
    """Return whether the wanted template comes from an update, or from a restart that fetches a
    tag again, and has not changed since."""
    record = record_of(workload)
    known = {*record.first, *record.taken}
    images = {key.partition(" ")[0] for key in known}
    keys = keys_of(with_stand_ins(workload)).items() if known else ()
    if any(key != image and key not in known and image in images for image, key in keys):
        return True
    return bool(record.template) and record.template == _hash(workload)


def with_record(workload: Workload, record: Digests, node: str) -> Workload:
    template = _hash(workload) if is_taken(workload) else record.template
    text = evolve(record, serial=record.serial + 1, template=template).text()
    own = {PREFIX + blake2b(node.encode(), digest_size=5).hexdigest(): text}
    meta = evolve(workload.metadata, annotations={**workload.metadata.annotations, **own})
    return evolve(workload, metadata=meta)


def stamped[T: Object](obj: T) -> T:
    """Return the object with its stand-ins and the digests of its updates in its template."""
    if not isinstance(obj, Workload):
        return obj
    record = record_of(obj)
    if not (record.taken or record.stand_ins):
        return obj
    template = with_stand_ins(obj)
    keys = sorted(keys_of(template).items())
    stamp = " ".join(f"{image}={record.taken[key]}" for image, key in keys if key in record.taken)
    if stamp:
        annotations = {**template.metadata.annotations, STAMP: stamp}
        template = evolve(template, metadata=evolve(template.metadata, annotations=annotations))
    if template is obj.template():
        return obj
    workload: Any = obj
    return cast("T", evolve(workload, spec=evolve(obj.spec, template=template)))


def _entries(stamp: str) -> dict[str, str]:
    return dict(re.findall(r"(?<!\S)([^\s=]+)=(sha256:\w+)", stamp))


def _hash(workload: Workload) -> str:
    template = unstructure_part(restarts.stamped(workload).template())
    return blake2b(orjson.dumps(template, option=orjson.OPT_SORT_KEYS), digest_size=8).hexdigest()


@lru_cache(256)
def _read(text: str) -> Digests:
    return Digests(**{k: v for k, v in orjson.loads(text).items() if k in fields_dict(Digests)})
