"""Says which images with a name under `BY_DIGEST` are needed, and what they are. It is pure.

`edgek adopt` imports a pulled image under such a name, so that it hides no registry's tag.
"""

from __future__ import annotations

from collections.abc import Container, Iterator

from edgek.api.kinds.cronjob import CronJob
from edgek.api.kinds.restorepoint import ImageVersion
from edgek.api.pod import Pod, PodTemplateSpec
from edgek.api.stored import digests
from edgek.api.stored.digests import Digests
from edgek.api.stored.update_record import as_run, update_of, wanted
from edgek.api.workload import WORKLOADS, Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.host.runtime.image_names import BY_DIGEST, meanings, repository
from edgek.images import point_images
from edgek.projects.updates import history


def needed(snapshot: Snapshot) -> set[str]:
    """Return the names under which a workload, a project that is down or a restore point may ask
    for such an image."""
    return {BY_DIGEST + digest for image in _in_use(snapshot) for digest in _digests(image)}


def true_names(snapshot: Snapshot) -> dict[str, str]:
    """Return "REPOSITORY@DIGEST" for each such name whose repository some object still tells."""
    images = list(_in_use(snapshot))
    for workload in _workloads(snapshot):
        first = digests.record_of(workload).first.items()
        images += (ImageVersion(image=key.split()[0], digests=tuple(own)) for key, own in first)
    return {
        BY_DIGEST + digest: f"{repository(image.image)}@{digest}"
        for image in images
        if not image.image.startswith(BY_DIGEST)
        for digest in _digests(image)
    }


def left_to_registries(snapshot: Snapshot, saved: Container[str]) -> list[tuple[str, str]]:
    """Return the namespace and the name of each image that is asked for, and is not among the
    `saved` imports under its name or under the digest that runs."""
    templates = [
        (workload.key.namespace, as_run(workload).template(), digests.record_of(workload))
        for workload in _workloads(snapshot)
    ]
    for job in snapshot.list(CronJob):
        templates.append((job.key.namespace, job.spec.job_template.spec.template, Digests()))
    for pod in snapshot.list(Pod):
        if not pod.metadata.controller_ref():
            template = PodTemplateSpec(metadata=pod.metadata, spec=pod.spec)
            templates.append((pod.key.namespace, template, Digests()))
    found = set()
    for namespace, template, record in templates:
        for image in history.images_in(template, record):
            names = [*meanings(image.image), *(BY_DIGEST + digest for digest in _digests(image))]
            if not any(name in saved for name in names):
                found.add((namespace, image.image))
    return sorted(found)


def _digests(image: ImageVersion) -> list[str]:
    """Return all digests by which the image may be named."""
    named = [image.image.removeprefix(BY_DIGEST)] if image.image.startswith(BY_DIGEST) else []
    return [*image.digests, *map(digests.of_import, image.ids), *named]


def _in_use(snapshot: Snapshot) -> Iterator[ImageVersion]:
    """Yield the images that run, are wanted, or belong to data or to a restore point."""
    yield from point_images.versions(snapshot)
    for workload in _workloads(snapshot):
        update = update_of(workload)
        recorded = update.templates() if update else ()
        for template in (wanted(workload), as_run(workload).template(), *recorded):
            yield from history.images_in(template, digests.record_of(workload))
    templates = [job.spec.job_template.spec.template for job in snapshot.list(CronJob)]
    templates += (PodTemplateSpec(metadata=p.metadata, spec=p.spec) for p in snapshot.list(Pod))
    for template in templates:
        yield from history.images_in(template, Digests())


def _workloads(snapshot: Snapshot) -> Iterator[Workload]:
    """Yield the workloads, without the revisions that a Deployment keeps."""
    every = (workload for cls in WORKLOADS.values() for workload in snapshot.list(cls))
    return (w for w in every if w.KIND != "ReplicaSet" or not w.metadata.controller_ref())
