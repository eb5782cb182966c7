"""Gives new pods the defaults of their namespace's LimitRanges, and checks pods and claims.

The messages are those of Kubernetes' LimitRanger, because people search for them.
"""

from __future__ import annotations

import copy
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any

from attrs import evolve

from edgek.api.codec import structure_lenient, unstructure
from edgek.api.container import Container, ResourceRequirements
from edgek.api.kinds.limitrange import DEFAULTED, LimitRange, LimitRangeItem
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.pod_state import is_terminal
from edgek.api.pod import Pod
from edgek.api.quantity import Resources
from edgek.controllers.admission.request import AdmissionRequest, OverLimit
from edgek.controllers.admission.steps import amounts
from edgek.controllers.admission.steps.amounts import canonical
from edgek.controllers.scheduling.demand import requests

_SET = "LimitRanger plugin set: "
_ENTRY = re.compile(r"(.+) (request|limit) for (init )?container (\S+)")
_HINT = "`edgek describe limits` shows the namespace's bounds and defaults"


def enforce(request: AdmissionRequest, ranges: Sequence[LimitRange]) -> AdmissionRequest:
    """Raises OverLimit. A pod that exists or fails over is left alone, and so is a claim's size."""
    items = [item for each in ranges for item in each.spec.limits]
    obj = request.typed()
    old = None if request.old is None else structure_lenient(request.old)
    problems: list[str] = []
    if isinstance(obj, PersistentVolumeClaim):
        if not isinstance(old, PersistentVolumeClaim) or old.spec.resources != obj.spec.resources:
            size = obj.spec.resources.requests
            problems += (p for i in items if i.type == obj.KIND for p in _bounds(i, size, None))
    elif isinstance(obj, Pod) and (not isinstance(old, Pod) or _starts_anew(request, old)):
        pod = _with_defaults(obj, items)
        problems += _pod_problems(pod, items)
        if pod is not obj:
            doc = unstructure(pod)
            changed = {"metadata": doc["metadata"], "spec": doc["spec"]}
            request = evolve(request, doc={**request.doc, **changed}, validated=None)
    if problems := list(dict.fromkeys(problems)):
        message = problems[0] if len(problems) == 1 else f"[{', '.join(problems)}]"
        raise OverLimit(request.key, message, _HINT)
    return request


def keep_defaults(doc: Mapping[str, Any], old: Mapping[str, Any]) -> Mapping[str, Any]:
    """Add the defaults that the stored pod got, so that its manifest can be applied again.

    `doc` has not been validated. If it is malformed, it is returned for validation to refuse.
    """
    record = old["metadata"]["annotations"][DEFAULTED]
    with suppress(AttributeError, LookupError, TypeError):
        out = copy.deepcopy(dict(doc))
        for entry in filter(None, map(_ENTRY.fullmatch, record.removeprefix(_SET).split("; "))):
            group, part = "initContainers" if entry[3] else "containers", f"{entry[2]}s"
            was, now = ({c["name"]: c for c in d["spec"][group]}[entry[4]] for d in (old, out))
            kept = {name: was["resources"][part][name] for name in entry[1].split(", ")}
            stated = now["resources"] = now.get("resources") or {}
            stated[part] = kept | (stated.get(part) or {})
        meta = out["metadata"]
        meta["annotations"] = {DEFAULTED: record, **(meta.get("annotations") or {})}
        return out
    return doc


def _starts_anew(request: AdmissionRequest, old: Pod) -> bool:
    """Whether a controller replaces a pod that has ended by one of the same name."""
    return request.by_controller and is_terminal(old)


def _with_defaults(pod: Pod, items: Sequence[LimitRangeItem]) -> Pod:
    """If several LimitRanges have a default for a resource, the first by name wins."""
    last_first = [item for item in reversed(items) if item.type == "Container"]
    limits = {name: v for item in last_first for name, v in item.default.items()}
    asked = {name: v for item in last_first for name, v in item.default_request.items()}
    entries = []

    def filled(container: Container, what: str) -> Container:
        own = ResourceRequirements(limits=container.resources.limits, requests=requests(container))
        for part, offered, have in ("request", asked, own.requests), ("limit", limits, own.limits):
            if names := sorted(offered.keys() - have.keys()):
                entries.append(f"{', '.join(names)} {part} for {what} {container.name}")
        full = evolve(own, limits={**limits, **own.limits}, requests={**asked, **own.requests})
        return evolve(container, resources=full)

    spec = evolve(
        pod.spec,
        containers=tuple(filled(c, "container") for c in pod.spec.containers),
        init_containers=tuple(filled(c, "init container") for c in pod.spec.init_containers),
    )
    if not entries:
        return pod
    annotations = {**pod.metadata.annotations, DEFAULTED: _SET + "; ".join(entries)}
    return evolve(pod, spec=spec, metadata=evolve(pod.metadata, annotations=annotations))


def _pod_problems(pod: Pod, items: Sequence[LimitRangeItem]) -> Iterator[str]:
    containers = (*pod.spec.containers, *pod.spec.init_containers)
    for container in containers:
        for name, limit in container.resources.limits.items():
            if (asked := requests(container)[name]) > limit:
                yield (
                    f"container {container.name} requests {asked} of {name}, which must be less "
                    f"than or equal to its default limit of {limit}"
                )
    for item in items:
        if item.type == "Pod":
            total = amounts.of_pod(pod, requests), amounts.of_pod(pod, amounts.limits)
            yield from _bounds(item, *total)
        elif item.type == "Container":
            for container in containers:
                yield from _bounds(item, requests(container), container.resources.limits)


def _bounds(item: LimitRangeItem, asked: Resources, limits: Resources | None) -> Iterator[str]:
    """`limits` is None for a claim, of which only the request counts."""
    stated = {"request": asked} if limits is None else {"request": asked, "limit": limits}
    for word, bounds, order in (
        ("minimum", item.min, list(stated)),
        ("maximum", item.max, list(reversed(stated))),
    ):
        for name, bound in sorted(bounds.items()):
            rule = f"{word} {name} usage per {item.type} is {canonical(bound)}"
            if name not in stated[order[0]]:
                yield f"{rule}.  No {order[0]} is specified"
                continue
            for part in order:
                value = stated[part].get(name, bound)
                if value < bound if word == "minimum" else value > bound:
                    yield f"{rule}, but {part} is {canonical(value)}"
                    break
    if limits is None:
        return
    for name, ratio in sorted(item.max_limit_request_ratio.items()):
        rule = f"{name} max limit to request ratio per {item.type} is {canonical(ratio)}"
        request, limit = (part.get(name, amounts.ZERO).value for part in (asked, limits))
        if not request or not limit:
            part = "limit" if request else "request"
            yield f"{rule}, but no {part} is specified or {part} is 0"
        elif limit > request * ratio.value:
            yield f"{rule}, but provided ratio is {limit / request:.6f}"
