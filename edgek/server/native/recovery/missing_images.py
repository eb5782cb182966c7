"""Finds the images of a restore point that neither a host nor a registry can supply.

Only the plan of a person's restore asks. A rollback goes on without waiting for a registry.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

import orjson
import trio
from attrs import evolve

from edgek.api.answers.projects import MissingImage, RewindPlan
from edgek.api.core import Node, Secret
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.restorepoint import ImageVersion, RestorePoint
from edgek.api.meta import ObjectKey, ObjectMeta
from edgek.api.pod import Pod, PodSpec
from edgek.api.stored import digests
from edgek.cluster.accounts import pull_secret_names
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.scheduling.images import architecture
from edgek.errors import EdgekError
from edgek.host.runtime.credentials import Credentials, credentials_for
from edgek.host.runtime.image_names import BY_DIGEST, LOCAL, repository
from edgek.images.spares import Holdings
from edgek.projects.project import Project, updatable
from edgek.projects.updates import history
from edgek.projects.updates.attempts import groups
from edgek.projects.updates.records import versions
from edgek.server.context import Context
from edgek.server.http.messages import Call, Query
from edgek.server.streams import forward

REGISTRY_S = 20.0  # for all questions about one image
ANSWER_BYTES_MAX = 1 << 10


class _Need(NamedTuple):
    """An image that a service has to start from after the restore."""

    workload: ObjectKey
    image: ImageVersion
    logins: Sequence[Credentials]
    is_running: bool  # The restore would stop a container of the service.


async def added_to(
    plan: RewindPlan, context: Context, project: Project, point: RestorePoint
) -> RewindPlan:
    """Return the plan with `missingImages`, and with a note on each."""
    problems = dict[int, str]()

    async def look(number: int, need: _Need) -> None:
        if not await _is_on_a_host(context, need):
            problems[number] = await _why_not_pulled(context, need)

    needs = list(_needs(project, point, context.config.node_name))
    async with trio.open_nursery() as nursery:
        for number, need in enumerate(needs):
            nursery.start_soon(look, number, need)
    missing = [(needs[number], why) for number, why in sorted(problems.items()) if why]
    notes = (
        f"{need.workload.name} cannot start: no reachable host has its image {need.image.image} "
        f"of that time, and {why}"
        for need, why in missing
    )
    items: list[MissingImage] = [
        {
            "workload": f"{need.workload.kind.lower()}/{need.workload.name}",
            "image": need.image.image,
            "running": need.is_running,
        }
        for need, _ in missing
    ]
    return {**plan, "notes": [*plan["notes"], *notes], "missingImages": items}


def _needs(project: Project, point: RestorePoint, me: str) -> Iterator[_Need]:
    """Yield the point's images, without those that run now. Nothing is known of a service whose
    host does not tell the others which images it has."""
    snapshot = project.snapshot
    workloads = {workload.key: workload for workload in updatable(snapshot, project.name)}
    present = versions.present(project.name, snapshot)
    silent = {node.key.name for node in snapshot.list(Node) if node.status.image_store is None}
    for version in point.spec.workloads:
        key = version.key_in(project.name)
        if key not in workloads:
            continue
        pods = list(filter(podstate.is_active, project.pods(workloads[key])))
        if any(pod.spec.node_name in silent - {me} for pod in pods):
            continue
        in_use = present[key].images if any(map(podstate.is_ready, pods)) else ()
        for image in version.images:
            if not history.is_among(image, in_use):
                logins = logins_for(project.name, version.template.spec, image.image, snapshot)
                yield _Need(key, image, logins, any(map(groups.has_run, pods)))


def logins_for(
    namespace: str, spec: PodSpec, image: str, snapshot: Snapshot
) -> Sequence[Credentials]:
    """Return the registry credentials that a pod with this spec would have for the image."""
    pod = Pod(metadata=ObjectMeta(namespace=namespace), spec=spec)
    secrets = (snapshot.get(Secret, namespace, name) for name in pull_secret_names(pod, snapshot))
    return credentials_for(image, filter(None, secrets))


def _pulled_names(image: ImageVersion) -> list[str]:
    """Return the names by which a pod asks for the image."""
    return [f"{repository(image.image)}@{digest}" for digest in image.digests] or [image.image]


async def _is_on_a_host(context: Context, need: _Need) -> bool:
    """Return whether this host has the image, or can copy it from a reachable one."""
    image = need.image
    snapshot = context.cache.snapshot
    names = [*_pulled_names(image), *(BY_DIGEST + digest for digest in image.digests)]
    holdings = Holdings(snapshot)
    kinds = {architecture(node) for node in snapshot.list(Node)}
    reports = [holdings.by_id.get(image_id, {}) for image_id in image.ids]
    reports += (holdings.pulled(name, kind) for name in names for kind in kinds)
    holders = {(node, held.id) for report in reports for node, held in report.items()}
    for node, image_id in sorted(holders):
        if node != context.config.node_name and await _still_has(context, node, image_id):
            return True
    if context.images is None:
        return False
    store = await context.images()
    try:
        for reference in (*image.ids, *names):
            if await store.runtime.image(reference):
                return True
        return any([await store.present(name, need.logins) for name in names])
    except EdgekError:  # Podman does not answer, which says nothing about the image.
        return True


async def _still_has(context: Context, node: str, image_id: str) -> bool:
    """Ask another host, whose Node still lists an image that was removed with Podman itself."""
    call = Call("GET", "/apis/edgek.dev/v1/images", Query((("has", image_id),)))
    try:
        answer = await forward.fetch(evolve(context, rights=None), call, node, ANSWER_BYTES_MAX)
    except EdgekError:
        return False
    return bool(orjson.loads(answer).get("has"))


async def _why_not_pulled(context: Context, need: _Need) -> str:
    """Return why the image's registry would not supply it, or "". A witness cannot ask."""
    image = need.image
    is_import = any(digests.of_import(image_id) in image.digests for image_id in image.ids)
    if context.tags is None:
        return ""
    if is_import or image.image.startswith(LOCAL):
        return "it was built or imported, so no registry has it"
    problem = "its registry does not answer"
    with trio.move_on_after(REGISTRY_S):
        for name in _pulled_names(image):
            try:
                await context.tags().digest_of(name, need.logins)
            except EdgekError as error:
                problem = error.message
            else:
                return ""
    return problem
