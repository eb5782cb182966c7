"""POST /apis/edgek.dev/v1/replacements/NS/POD[?dryRun=All]: starts a pod's replacement, if it may.

A drain repeats the request until the pod is gone, so nothing is stored but the new pod and an
Event. It needs the same rights as the pod's eviction, and the pod's node must be cordoned.
"""

from __future__ import annotations

from attrs import evolve

from edgek.api.answers.replacements import Replacement
from edgek.api.core import Node
from edgek.api.meta import Object
from edgek.api.pod import Pod
from edgek.api.podspec.options import COMPOSE_PROJECT, COMPOSE_SERVICE
from edgek.cluster.cache.snapshot import Snapshot, workload_of
from edgek.controllers.admission import chain
from edgek.controllers.runtime.events import event_document, put_event
from edgek.controllers.runtime.writes import create
from edgek.controllers.workloads import drain_moves, surplus
from edgek.controllers.workloads.drain_moves import Decision
from edgek.errors import AlreadyExists, Conflict
from edgek.server.context import Context, admission, caught_up, commit, dry_run, fetch_pod, key_of
from edgek.server.http.messages import Reply, Request
from edgek.server.routes import ApiRoute

_GONE: Replacement = {
    "state": "Gone",
    "reason": "",
    "node": "",
    "name": "",
    "service": "",
    "hasOthers": False,
    "isStranded": False,
    "servesAtHostAddress": False,
}


async def serve(context: Context, route: ApiRoute, request: Request) -> Reply:
    is_dry = dry_run(request)
    await caught_up(context)
    snapshot, key = context.cache.snapshot, key_of(route)
    doc = context.store.get(key)  # The cache may lag, and must not make a pod seem gone.
    if doc is None or request.query.get("uid") not in ("", doc["metadata"]["uid"]):
        return Reply.json(_GONE)
    admission(context).admit_delete(doc, subresource=route.subresource)
    pod = fetch_pod(context, route)
    decision = drain_moves.decide(pod, snapshot, context.now())
    if decision.state == "Moving" and decision.replacement is None and not is_dry:
        decision = await _begin(context, pod, decision)
    return Reply.json(_answer(pod, decision, snapshot, context.now()))


async def _begin(context: Context, pod: Pod, decision: Decision) -> Decision:
    snapshot, now, me = context.cache.snapshot, context.now(), context.config.node_name
    source = pod.spec.node_name or ""
    node = snapshot.get(Node, "", source)
    if node is None or not node.spec.unschedulable:
        hint = "somebody has uncordoned it; to go on, run the command again"
        raise Conflict(f"replace pod {pod.key.name}: node {source} is not cordoned", hint=hint)
    new = drain_moves.new_pod(pod, decision.node, snapshot, now, me)
    text = f"Moving pod {pod.key.name} from {source} to {decision.node}, for a drain"
    said = _top(pod, snapshot), "Normal", "Moving", text
    event = event_document(*said, component="drain", host=me, now=now)
    try:
        await commit(context, [*chain.controller_writes([create(new)], snapshot), put_event(event)])
    except AlreadyExists:
        return Decision("Waiting", "another pod of its workload has just been created")
    return evolve(decision, replacement=new)


def _top(pod: Pod, snapshot: Snapshot) -> Object:
    owner = workload_of(pod, snapshot)
    return pod if owner is None else workload_of(owner, snapshot) or owner


def _service(pod: Pod, snapshot: Snapshot) -> str:
    labels = pod.metadata.labels
    if COMPOSE_PROJECT in labels and COMPOSE_SERVICE in labels:
        return f"service {labels[COMPOSE_SERVICE]} of project {labels[COMPOSE_PROJECT]}"
    top = _top(pod, snapshot)
    return f"{top.KIND.lower()} {top.key.namespace}/{top.key.name}"


def _answer(pod: Pod, decision: Decision, snapshot: Snapshot, now: float) -> Replacement:
    return {
        "state": decision.state,
        "reason": decision.reason,
        "node": decision.node,
        "name": decision.replacement.key.name if decision.replacement else "",
        "service": _service(pod, snapshot),
        "hasOthers": drain_moves.has_others(pod, snapshot, now),
        "isStranded": decision.is_stranded,
        "servesAtHostAddress": surplus.serves_at_host_address(pod),
    }
