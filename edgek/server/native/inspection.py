"""Serves what the dashboard shows of one object: GET inspect/PLURAL/NAMESPACE/NAME.

The answer has the `object` (null if there is none), its `yaml`, `why`, the `tree` of its owners and
children, its `timeline` and the `certificates` that it has or uses. With `watch=true` there is one
line for each change. A Secret's values and annotations are left out unless the query has
`reveal=true`.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from typing import Any

import orjson
import trio

from edgek.api.core import Secret
from edgek.api.ingress import Ingress
from edgek.api.kinds.gateway import Gateway
from edgek.api.machinery import times
from edgek.api.meta import Object, ObjectKey
from edgek.api.pod import Pod
from edgek.api.registry import KINDS, Kind
from edgek.cluster.store.api import Document
from edgek.controllers.lifecycle.gc import owner_key
from edgek.network.routes.certificates import validity
from edgek.server.context import Context, caught_up, find_kind, named, shown
from edgek.server.http.messages import Answer, Reply, Request, Send, Stream
from edgek.server.moment import Moment, moment
from edgek.server.native import handlers, insight
from edgek.server.rest.read import lookup
from edgek.server.routes import ApiRoute
from edgek.status.behaviours.registry import judging
from edgek.util.safe_text import yaml_text
from edgek.util.tasks.sliced import Sliced
from edgek.util.tasks.timeslice import in_turns, pause_after

HIDDEN = "(hidden)"
CHILDREN_MAX = 50  # of one object; `more` says how many are left out
DEPTH_MAX = 3  # in each direction, because owner references can form a cycle
TIMELINE_MAX = 100
_CYCLES = {
    "ReadinessFlapping": "Its readiness probe failed",
    "CrashLoop": "A container was restarted after a crash",
    "PodChurn": "One of its pods was lost",
    "AutoscalerOscillation": "A scale-down was soon undone",
}


async def serve(context: Context, route: ApiRoute, request: Request) -> Answer:
    kind, key = named(route)
    await caught_up(context)
    if not request.query.flag("watch"):
        return Reply.json(_with_yaml(await _inspect(context, request, kind, key)))

    async def produce(send: Send) -> None:
        last: Any = None
        with context.cache.changes(k.cls for k in KINDS.kinds) as changes:
            while True:
                began_s = time.thread_time()
                now = await _inspect(context, request, kind, key)
                pause_s = pause_after(
                    began_s, handlers.STATUS_INTERVAL_S, handlers.STATUS_INTERVAL_MAX_S
                )
                if (seen := (now["object"], insight.without_clocks(now))) != last:
                    await send(orjson.dumps(_with_yaml(now)) + b"\n")
                    last = seen
                await trio.sleep(pause_s)
                with trio.move_on_after(handlers.STATUS_QUIET_S):
                    await changes.wait()

    return Stream(produce)


def _with_yaml(answer: dict[str, Any]) -> dict[str, Any]:
    return {**answer, "yaml": yaml_text(answer["object"]) if answer["object"] else ""}


async def _inspect(
    context: Context, request: Request, kind: Kind, key: ObjectKey
) -> dict[str, Any]:
    answer: dict[str, Any] = {
        "object": None,
        "why": None,
        "tree": None,
        "timeline": [],
        "certificates": [],
    }
    if (doc := lookup(context, key)) is None:
        return answer
    answer["object"] = doc = _presented(shown(context, doc), reveal=request.query.flag("reveal"))
    answer["timeline"] = _timeline(context, key, doc)
    at = moment(context)
    if (obj := at.view.find(key)) is not None:
        answer["tree"] = await in_turns(_tree(context, at, obj))
        answer["certificates"] = [_certificate(context, each) for each in _tls_secrets(obj)]
        answer["why"] = await handlers.explanation(context, request, kind, key, at=at)
    return answer


def _presented(doc: Document, *, reveal: bool) -> Document:
    """Tools copy a Secret's manifest into annotations of their own, so all of them are hidden."""

    def hide(part: Document, *fields: str) -> Document:
        return {k: dict.fromkeys(v, HIDDEN) if k in fields and v else v for k, v in part.items()}

    meta: Document = {k: v for k, v in doc["metadata"].items() if k != "managedFields"}
    if doc["kind"] == "Secret" and not reveal:
        doc, meta = hide(doc, "data", "stringData"), hide(meta, "annotations")
    return {**doc, "metadata": meta}


def _tls_secrets(obj: Object) -> list[ObjectKey]:
    if isinstance(obj, Ingress):
        names = dict.fromkeys(tls.secret_name for tls in obj.spec.tls if tls.secret_name)
        return [ObjectKey(Secret.KIND, obj.key.namespace, name) for name in names]
    if isinstance(obj, Gateway):
        return list(dict.fromkeys(key for key in obj.secrets() if key.kind == Secret.KIND))
    return [obj.key] if isinstance(obj, Secret) and "tls.crt" in obj.data else []


def _certificate(context: Context, key: ObjectKey) -> dict[str, Any]:
    """The names, issuer and expiry of a Secret's certificate, or why they are `absent`."""
    if not context.may("get", key):
        return {"secret": key.name, "absent": "Your role may not read this Secret."}
    if (secret := context.cache.snapshot.get(Secret, key.namespace, key.name)) is None:
        return {"secret": key.name, "absent": "There is no such Secret."}
    if (found := validity(secret.data.get("tls.crt", ""))) is None:
        return {"secret": key.name, "absent": "It has no readable certificate."}
    return {
        "secret": key.name,
        "names": found.names,
        "issuer": "Self-signed" if found.self_signed else found.issuer,
        "expires": times.epoch_to_wire(found.not_after),
    }


def _tree(context: Context, at: Moment, obj: Object) -> Sliced[dict[str, Any]]:
    """The chain of the object's owners, with all that it owns below it. A node's pods count as its
    children. Objects that the client may not get are left out."""
    tree = yield from _branch(context, at, obj, DEPTH_MAX)
    for _ in range(DEPTH_MAX):
        ref = obj.metadata.controller_ref() or next(iter(obj.metadata.owner_references), None)
        owner = at.view.find(owner_key(ref, obj)) if ref else None
        if not ref or not owner or owner.metadata.uid != ref.uid:
            break
        if not context.may("get", owner.key):
            break
        above = yield from _branch(context, at, owner, 0)
        obj, tree = owner, {**above, "children": [tree], "more": 0}
    return tree


def _branch(context: Context, at: Moment, obj: Object, depth: int) -> Sliced[dict[str, Any]]:
    snapshot, key = at.view, obj.key
    owned = {o.key: o for o in snapshot.owned(Object, obj.metadata.uid or "")}
    if key.kind == "Node":
        owned |= {pod.key: pod for pod in snapshot.on_node(key.name)}
    visible = sorted(k for k in owned if context.may("get", k))
    verdict, children = (yield from judging(obj, snapshot, at.now)), []
    for child in visible[:CHILDREN_MAX] if depth else ():
        children.append((yield from _branch(context, at, owned[child], depth - 1)))
    return {
        **key._asdict(),
        "plural": find_kind(key.kind).plural,
        "state": verdict.state,
        "reason": verdict.reason,
        "failed": isinstance(obj, Pod) and obj.status.phase == "Failed",
        "children": children,
        "more": len(visible) - len(children),
    }


def _timeline(context: Context, key: ObjectKey, doc: Document) -> list[dict[str, Any]]:
    """Newest first: the transitions that the object records, and those that this node remembers."""
    entries = [*_recorded(doc), *_remembered(context, key)]
    dated = sorted((e for e in entries if e[0]), key=lambda entry: entry[0])[-TIMELINE_MAX:]
    return [{"at": at, "text": text, "warning": bad} for at, text, bad in reversed(dated)]


def _recorded(doc: Document) -> Iterator[tuple[str, str, bool]]:
    meta, status = doc["metadata"], doc.get("status") or {}
    yield meta.get("creationTimestamp", ""), "It was created", False
    for container in (
        *status.get("initContainerStatuses", ()),
        *status.get("containerStatuses", ()),
    ):
        name = f"Container {container['name']}"
        for state in (container.get("lastState") or {}, container.get("state") or {}):
            run = state.get("running") or state.get("terminated") or {}
            yield run.get("startedAt", ""), f"{name} started", False
            code = run.get("exitCode", 0)
            yield run.get("finishedAt", ""), f"{name} exited with code {code}", code != 0
    for condition in status.get("conditions") or ():
        why = condition.get("message") or condition.get("reason")
        text = f"{condition['type']} became {condition['status']}{f': {why}' if why else ''}"
        yield condition.get("lastTransitionTime", ""), text, False


def _remembered(context: Context, key: ObjectKey) -> Iterator[tuple[str, str, bool]]:
    for topic, series in context.cache.snapshot.history.of(key).series.items():
        if series.type == "FieldFight":
            for change in series.notes or ():
                what = "changed" if change.number is None else f"set to {change.number}"
                text = f"{topic} was {what} by {change.writer}"
                yield times.epoch_to_wire(change.at), text, False
            continue
        node = "It came back after losing contact" if topic == "away" else "It became unready"
        text = node if series.type == "NodeFlapping" else _CYCLES.get(series.type, series.type)
        yield from ((times.epoch_to_wire(at), text, True) for at in series.times)
