"""Plans the requests that stop and start workloads, for the CLI and the dashboard.

The client sends the requests itself, so its role and admission apply, and any agent can serve them.
The earlier number of replicas is an annotation, which is written in the same request. It also
lets a Compose service keep its pods (`controllers/workloads/stopped_pods.py`). The functions take
documents, because the types are slow to import.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from typing import NamedTuple

from edgek.api.document import Doc, Document

STOPPED = "edgek.dev/replicas-before-stop"
DEPENDS_ON = "edgek.dev/depends-on"  # These three are as in `api/podspec/options.py`.
STOP_POD = "edgek.dev/stop"
# This patch stops a pod that can be kept. Its ReplicaSet then starts it again.
RESTART_PATCH: Doc = {"metadata": {"annotations": {STOP_POD: "true"}}}
KINDS = ("Deployment", "StatefulSet", "Job")  # those that stop and start with their project

Lookup = Callable[[Document], Iterable[Document]]  # finds the objects that belong to a workload


class WorkloadStep(NamedTuple):
    """What to do to one workload. A step without requests leaves the workload turned off."""

    workload: Document
    patch: Doc | None = None  # a merge patch of the workload
    pods_to_delete: Sequence[str] = ()
    pods_to_restart: Sequence[str] = ()  # with RESTART_PATCH

    def has_requests(self) -> bool:
        return bool(self.patch or self.pods_to_delete or self.pods_to_restart)


def in_stop_order(workloads: Sequence[Document]) -> list[Document]:
    """Return the workloads, each before those that it depends on."""
    return list(with_dependencies(reversed(workloads), lambda _: workloads, set()))[::-1]


def depends_on_any(
    workload: Document, others: Iterable[Document], peers: Sequence[Document]
) -> bool:
    """Return whether the workload is one of the others, or depends on one through its peers."""
    needed = with_dependencies([workload], lambda _: peers, set())
    return not set(map(_uid, needed)).isdisjoint(map(_uid, others))


def plan_stop(chosen: Sequence[Document]) -> Iterator[WorkloadStep]:
    """Yield a step for each chosen workload that runs, before the workloads that it depends on."""
    for workload in in_stop_order(chosen):
        if not (is_stopped(workload) or has_ended(workload)):
            replicas = workload["spec"].get("replicas", 1)
            yield WorkloadStep(workload, scaling_patch(workload, 0, note=str(replicas)))


def plan_start(
    chosen: Sequence[Document],
    peers_of: Lookup,
    pods_of: Lookup,
    kept_of: Callable[[Document], Collection[str]],
    *,
    by_name: bool,
) -> Iterator[WorkloadStep]:
    """Yield the steps that start the chosen workloads, each after those that it depends on.

    `peers_of` gives the workloads of a workload's project. A workload that was scaled to zero in
    another way starts only if a person chose it `by_name`. Pods that have exited are restarted
    if `kept_of` names them for their workload, and otherwise replaced.
    """
    named = {_uid(workload) for workload in chosen if by_name}
    for workload in with_dependencies(chosen, peers_of, set()):
        replicas = replicas_before_stop(workload)
        if is_stopped(workload) and (replicas or _uid(workload) in named):
            yield WorkloadStep(workload, scaling_patch(workload, replicas or 1, note=None))
        elif is_stopped(workload):
            yield WorkloadStep(workload)
        elif workload["kind"] == "Deployment":
            exited = [pod["metadata"]["name"] for pod in pods_of(workload) if has_exited(pod)]
            if exited:
                kept = kept_of(workload)
                yield WorkloadStep(
                    workload,
                    pods_to_delete=[name for name in exited if name not in kept],
                    pods_to_restart=[name for name in exited if name in kept],
                )


def has_owner(workload: Document) -> bool:
    return bool(workload["metadata"].get("ownerReferences"))


def is_stopped(workload: Document) -> bool:
    """Return whether the workload is suspended or scaled to zero. Its pods may still run."""
    return bool(workload["spec"].get("suspend") or workload["spec"].get("replicas") == 0)


def replicas_before_stop(workload: Document) -> int:
    """Return the number of replicas that a stop has noted, or 0."""
    text = (workload["metadata"].get("annotations") or {}).get(STOPPED, "")
    return int(text) if re.fullmatch("[0-9]{1,9}", text) else 0


def has_ended(doc: Document | None) -> bool:
    """Return whether a pod or a Job has succeeded, has failed, was stopped or is gone."""
    if not doc:
        return True
    if is_waking(doc):
        return False
    status = doc.get("status") or {}
    conditions = (c["type"] for c in status.get("conditions") or () if c["status"] == "True")
    return bool({status.get("phase"), *conditions} & {"Succeeded", "Complete", "Failed"})


def is_told_to_stop(pod: Document) -> bool:
    return STOP_POD in (pod.get("metadata", {}).get("annotations") or ())


def is_waking(pod: Document) -> bool:
    """Return whether a stopped pod is to run again, which its status does not show yet."""
    return (pod.get("status") or {}).get("reason") == "Stopped" and not is_told_to_stop(pod)


def has_exited(pod: Document) -> bool:
    """Return whether all the pod's containers have exited while it still counts as a replica."""
    statuses = (pod.get("status") or {}).get("containerStatuses")
    if not statuses or has_ended(pod) or is_waking(pod) or is_told_to_stop(pod):
        return False
    return all("terminated" in status.get("state", ()) for status in statuses)


def with_dependencies(
    workloads: Iterable[Document], peers_of: Lookup, seen: set[str]
) -> Iterator[Document]:
    """Yield each workload once, after its peers that have a container for which it waits."""
    for workload in workloads:
        if _uid(workload) in seen:
            continue
        seen.add(_uid(workload))
        annotations = workload["spec"]["template"].get("metadata", {}).get("annotations", {})
        awaited = re.findall(r":(.*?)=", annotations.get(DEPENDS_ON, ""))
        if awaited:
            needed = [peer for peer in peers_of(workload) if _has_container(peer, awaited)]
            yield from with_dependencies(needed, peers_of, seen)
        yield workload


def _has_container(workload: Document, names: Collection[str]) -> bool:
    return any(c["name"] in names for c in workload["spec"]["template"]["spec"]["containers"])


def scaling_patch(workload: Document, replicas: int, note: str | None) -> Doc:
    """Return the patch that scales a workload, or suspends or resumes a Job, and sets the note."""
    spec = {"suspend": replicas == 0} if workload["kind"] == "Job" else {"replicas": replicas}
    return {"metadata": {"annotations": {STOPPED: note}}, "spec": spec}


def _uid(workload: Document) -> str:
    return str(workload["metadata"]["uid"])
