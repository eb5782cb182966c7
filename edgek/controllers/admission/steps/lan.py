"""Refuses a LAN address for a workload that would run several pods with it."""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api.codec import structure_lenient
from edgek.api.kinds.workloadpolicy import WorkloadPolicy
from edgek.api.workload import WORKLOADS, OnNodeLost, Workload
from edgek.controllers.admission.request import AdmissionRequest, Denied
from edgek.errors import FieldError


def check(request: AdmissionRequest, policies: list[WorkloadPolicy]) -> None:
    """`policies` are those of the namespace that have `lan`."""
    new = request.typed()
    if isinstance(new, WorkloadPolicy):
        pairs = [(new, workload) for workload in _workloads(request)]
    else:
        pairs = [(policy, new) for policy in policies if isinstance(new, Workload)]
    for policy, workload in pairs:
        if policy.spec.targets.kind not in (None, workload.KIND):
            continue
        labels = workload.template().metadata.labels
        if workload.metadata.controller_ref() or not policy.gives_lan(labels):
            continue
        for path, problem, remedy in _problems(workload):
            message = f"{workload.key} {problem}, but {policy.key} gives one pod a LAN address"
            cause = FieldError("spec.lan" if new is policy else path, message, remedy)
            raise Denied(f"{request.operation} {request.key}: {message}", cause)


def _workloads(request: AdmissionRequest) -> Iterator[Workload]:
    for cls in WORKLOADS.values():
        for stored in request.view.list(cls, request.key.namespace):
            if stored.key not in request.tally.admitted:
                yield stored
    for key, doc in request.tally.admitted.items():
        is_here = key.kind in WORKLOADS and key.namespace == request.key.namespace
        if is_here and isinstance(admitted := structure_lenient(doc), Workload):
            yield admitted


def _problems(workload: Workload) -> Iterator[tuple[str, str, str]]:
    if workload.template().spec.host_network:
        yield "spec.template.spec.hostNetwork", "has the host's network", "remove hostNetwork"
    if workload.ON_NODE_LOST is OnNodeLost.PER_NODE:
        yield "kind", "runs a pod on each node", "use a Deployment"
    if workload.desired() > 1:
        yield "spec", f"runs {workload.desired()} pods", "first scale it to one pod"
    rolling = workload.KIND == "Deployment" and workload.spec.strategy.rolling_update
    if rolling and rolling.max_surge not in (0, "0%"):
        remedy = "first give it `strategy: {type: Recreate}`"
        yield "spec.strategy", "starts a new pod beside the old one in an update", remedy
