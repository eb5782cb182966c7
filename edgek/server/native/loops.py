"""Serves GET /apis/edgek.dev/v1/loops[/NAMESPACE], the list of control loops.

A new kind needs no change here: its behaviour's `loop` describes it. An object that another loop
controls, such as a Deployment's ReplicaSet, appears only as that loop's control element.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from functools import partial
from typing import Any

from edgek.api.autoscalers import AUTOSCALERS
from edgek.api.machinery import times
from edgek.api.meta import Object, ObjectKey
from edgek.api.registry import KINDS
from edgek.api.workload import Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Document
from edgek.controllers.settled import Verdict
from edgek.errors import UnknownRoute
from edgek.server import autoscaling
from edgek.server.context import Context, caught_up
from edgek.server.http.messages import Query, Reply, Request
from edgek.server.moment import moment
from edgek.server.rest.events import cluster_events
from edgek.server.rest.read import list_in_turns
from edgek.server.rest.selection import Selection
from edgek.server.routes import ApiRoute
from edgek.status.behaviours.registry import behaviour_of, judging
from edgek.status.explain import loops
from edgek.status.explain.loops import Action, ControlLoop, DescribeLoop
from edgek.status.printers.ages import seconds_of
from edgek.util.tasks.timeslice import TimeSlice, in_turns

VERDICTS = "edgek-settledness"  # This component's Events are about a loop, but not its actions.


async def serve(context: Context, route: ApiRoute, request: Request) -> Reply:
    if len(route.rest) > 1:
        raise UnknownRoute()
    namespace = route.rest[0] if route.rest else ""
    await caught_up(context)
    query = Query((("fieldSelector", "type=Normal,involvedObject.kind!=Pod"),))
    nodes = cluster_events.others(context, request)
    far = await cluster_events.gather(
        context, nodes, Selection.about_events(namespace, query), query
    )
    events = (*(await list_in_turns(context.store, "Event", namespace)).docs, *far.docs)
    actions = _last_actions(
        events if context.may("list", ObjectKey("Event", namespace, "")) else ()
    )
    running = await autoscaling.reports(context, request, ObjectKey("", namespace, ""))
    reports = {ObjectKey(each["kind"], each["namespace"], each["name"]): each for each in running}
    defaults: dict[Any, DescribeLoop] = {
        Workload: loops.of_workload,
        **dict.fromkeys(AUTOSCALERS, partial(loops.of_autoscaler, reports)),
    }
    snapshot, now = moment(context)
    items, turn = [], TimeSlice()
    for obj, describe in _loops(snapshot, namespace, defaults):
        if not context.may("get", obj.key):
            continue
        verdict = await in_turns(judging(obj, snapshot, now))
        loop = describe(obj, snapshot, now)
        action = loop.last_action or _newer(
            actions.get(obj.metadata.uid or ""), loops.last_creation(obj, snapshot)
        )
        items.append(_item(obj, loop, action, verdict, now))
        await turn.rest()
    items.sort(key=lambda item: (item["namespace"], item["name"], item["kind"]))
    return Reply.json({"items": items}, 200, far.headers())


def _loops(
    snapshot: Snapshot, namespace: str, defaults: Mapping[Any, DescribeLoop]
) -> Iterator[tuple[Any, DescribeLoop]]:
    for kind in KINDS.kinds:
        found = () if kind.volatile else snapshot.list(kind.cls, namespace or None)
        generic = next((d for base, d in defaults.items() if issubclass(kind.cls, base)), None)
        if found and (describe := behaviour_of(kind).loop or generic):
            yield from ((obj, describe) for obj in found if not obj.metadata.controller_ref())


def _last_actions(events: Iterable[Document]) -> dict[str, Action]:
    """Return each object's newest Normal Event, by uid."""
    actions: dict[str, Action] = {}
    for event in events:
        uid, at = event.get("involvedObject", {}).get("uid"), seconds_of(event.get("lastTimestamp"))
        acted = event.get("type") == "Normal" and event.get("reportingComponent") != VERDICTS
        if acted and uid and at is not None and (uid not in actions or at >= actions[uid].at):
            actions[uid] = Action(event.get("message") or "", at)
    return actions


def _newer(*actions: Action | None) -> Action | None:
    return max(filter(None, actions), key=lambda action: action.at, default=None)


def _item(
    obj: Object, loop: ControlLoop, action: Action | None, verdict: Verdict, now: float
) -> dict[str, Any]:
    return {
        **obj.key._asdict(),
        "state": verdict.state,
        "reason": verdict.reason,
        "desired": loop.desired,
        "reading": loop.reading,
        "controls": loop.controls,
        "lastAction": action
        and {
            "what": action.what,
            "time": times.epoch_to_wire(action.at),
            "agoSeconds": int(max(0.0, now - action.at)),
        },
    }
