"""Keeps an outdated pod running until its node has the images of the new template. Pure.

The controller writes a request on the pod, and the node answers there
(`pods/versions/prefetch.py`). A request is the template's hash, followed by entries like
`secret=NAME`, `PULL_POLICY=IMAGE` and `Recorded=IMAGE@DIGEST`.

A Deployment's progress deadline includes this wait, but the wait causes no rollback. An image that
the pod already runs is fetched again only with the pull policy Always.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from edgek.api.core import Node
from edgek.api.kinds import pod_state as podstate
from edgek.api.meta import Object, ObjectKey
from edgek.api.pod import Pod, PodTemplateSpec
from edgek.api.podspec.pinning import pinned
from edgek.api.stored import digests
from edgek.api.stored.group_record import FETCHING
from edgek.api.stored.update_record import ROLLED_BACK, group_of, update_of
from edgek.api.workload import FETCHED, NEXT_IMAGES, Workload
from edgek.cluster.accounts import pull_secret_names
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.runtime.naming import template_hash
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.controllers.scheduling.affinity import admits

RECHECK_S = 10.0  # while a pod waits, because its node may become unreachable


def hold(
    workload: Workload, outdated: Iterable[Pod], others: Iterable[Pod], snapshot: Snapshot
) -> tuple[set[ObjectKey], list[Write]]:
    """Return the outdated pods that must stay for now, and the writes that make the requests and
    withdraw those of the other pods."""
    held, writes = set[ObjectKey](), list[Write]()
    for pod in filter(podstate.is_active, outdated):
        asking = with_annotations(pod, {NEXT_IMAGES: _request(workload, pod, snapshot)})
        writes += edit(pod, asking)
        if pending(asking, snapshot) is not None:
            held.add(pod.key)
    is_led = (group := group_of(workload)) and group.phase == FETCHING  # Its leader asks.
    for pod in filter(podstate.is_active, () if is_led else others):
        writes += edit(pod, with_annotations(pod, {NEXT_IMAGES: None, FETCHED: None}))
    return held, writes


def pending(pod: Pod, snapshot: Snapshot) -> str | None:
    """Return the error of the fetch that the pod waits for, "" while it has not failed, or None if
    the pod does not wait. Only a pod that serves is worth waiting with."""
    serves = podstate.is_ready(pod) and pod.spec.node_name not in snapshot.presence.away
    return unanswered(pod) if serves else None


def unanswered(pod: Pod) -> str | None:
    """Like `pending`, whether or not the pod serves."""
    if not (asked := pod.metadata.annotations.get(NEXT_IMAGES)) or not podstate.is_active(pod):
        return None
    revision, _, error = pod.metadata.annotations.get(FETCHED, "").partition(" ")
    return (error or None) if revision == asked.partition(" ")[0] else ""


def _request(workload: Workload, old: Pod, snapshot: Snapshot) -> str | None:
    node, update = snapshot.get(Node, "", old.spec.node_name or ""), update_of(workload)
    info = node and node.status.node_info
    if not (node and info and info.container_runtime_version):
        return None
    if update is not None and update.state == ROLLED_BACK:  # The nodes have kept those images.
        return None
    new = Pod(metadata=old.metadata, spec=pinned(workload.template().spec))
    if not admits(new, node):
        return None
    images = dict.fromkeys(
        _lacking(old, workload.template(), snapshot.find(workload.key) or workload)
    )
    secrets = (f"secret={name}" for name in pull_secret_names(new, snapshot))
    return " ".join((template_hash(workload.template()), *secrets, *images)) if images else None


def _lacking(old: Pod, new: PodTemplateSpec, stored: Object) -> Iterator[str]:
    has, record = {c.image for c in old.spec.every_container}, digests.record_of(stored)
    before, after = digests.run_by(old, record), digests.run_by(new, record)
    for container in new.spec.every_container:
        if found := after.get(image := container.image or ""):
            if found != before.get(image) and found not in record.first.values():
                is_import = record.is_import(found[0])
                yield f"Never={image}" if is_import else f"Recorded={image}@{found[0]}"
        elif container.image not in has or container.image_pull_policy == "Always":
            yield f"{container.image_pull_policy or 'IfNotPresent'}={container.image}"
