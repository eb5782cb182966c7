"""Builds the `plan` of a dry run, which says where pods would go and what the site lacks."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Any

from edgek.api.codec import structure_lenient
from edgek.api.decoding.decode import admit
from edgek.api.meta import Object, ObjectKey
from edgek.api.podspec.options import COMPOSE_PROJECT
from edgek.cluster.store.preview import applied
from edgek.errors import EdgekError
from edgek.server.context import Context, caught_up
from edgek.status.behaviours.registry import simulate_scheduling
from edgek.status.explain.dry_run import SchedulingDryRun
from edgek.status.explain.remedies import port_holder
from edgek.util.tasks.timeslice import TimeSlice, offload


async def plan(context: Context, previews: Sequence[dict[str, Any]]) -> dict[str, Any]:
    """Under "pods" is an entry for each object that creates pods. Previews are those of `apply`."""
    await caught_up(context)
    objects = [structure_lenient(preview["after"]) for preview in previews]
    found: list[dict[str, Any]] = []
    turn = TimeSlice()
    for result in simulate_scheduling(objects, context.cache.snapshot, context.now()):
        if result is not None:
            found.append(_entry(context, result))
        await turn.rest()
    answer: dict[str, Any] = {"pods": found, "lacks": await _lacks(context, objects)}
    if any(COMPOSE_PROJECT in obj.metadata.labels for obj in objects):
        from edgek.server.native.recovery import next_point

        answer |= next_point.of_apply(context, objects)
    return answer


async def lacks_of_valid(context: Context, documents: Sequence[Any]) -> list[dict[str, Any]]:
    """For a request with errors: what the site lacks for its valid objects."""
    await caught_up(context)
    objects, turn = [], TimeSlice()
    for doc in documents:
        with suppress(EdgekError):  # Admission has reported it.
            new = await offload(partial(admit, doc, create=True), doc)
            objects.append(
                structure_lenient(applied(context.store.get(structure_lenient(new).key), new))
            )
        await turn.rest()
    return await _lacks(context, objects)


async def _lacks(context: Context, objects: Sequence[Object]) -> list[dict[str, Any]]:
    from edgek.server.native.prerequisites import Survey

    survey, turn = Survey(objects, context.cache.snapshot, context.config.lb_pool), TimeSlice()
    for obj in objects:
        survey.add(obj)
        await turn.rest()
    return survey.entries()


def _entry(context: Context, result: SchedulingDryRun) -> dict[str, Any]:
    key, pod, me = result.key, result.sample, context.config.node_name
    placed, waiting = dict(sorted(result.placed.items())), dict(result.waiting)
    if pod is not None and context.may("list", ObjectKey("Node", "", "")):
        snapshot = context.cache.snapshot
        waiting = {
            why + port_holder(pod, result.obstacles.get(why, []), snapshot): n
            for why, n in waiting.items()
        }
        if me in placed and (why := context.port_obstacle(pod)):
            waiting[why] = placed.pop(me)
    return {
        **key._asdict(),
        "stay": result.stay,
        "go": result.go,
        "placed": placed,
        "waiting": waiting,
        "evicted": [
            f"{pod.namespace}/{pod.name}" for pod in result.evicted if context.may("get", pod)
        ],
        "stalls": result.stalls,
    }
