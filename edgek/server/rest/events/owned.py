"""Widens a selection of one object's Events to those of its parts, as `owned=true` asks."""

from __future__ import annotations

from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Document
from edgek.server.context import Context
from edgek.server.http.messages import Query, Request
from edgek.server.rest.selection import Selection
from edgek.status.timeline import scope, story
from edgek.util.classes import evolve
from edgek.util.tasks.timeslice import TimeSlice, in_turns

_KIND, _NAME = "involvedObject.kind", "involvedObject.name"


async def widened(
    context: Context, selection: Selection, request: Request
) -> tuple[Selection, Request]:
    """The new request has the selector for other members, whose answers the selection narrows."""
    kind, name = selection.fields.value_of(_KIND), selection.fields.value_of(_NAME)
    if not (kind and name and selection.namespace):
        return selection, request
    subject = ObjectKey(kind, selection.namespace, name)
    former = await _former_parts(context, subject)

    def is_about_part(event: Document) -> bool:
        about = event.get("involvedObject") or {}
        key = ObjectKey(about.get("kind", ""), about.get("namespace", ""), about.get("name", ""))
        return key in former or story.is_part(key, subject, context.cache.snapshot)

    terms = request.query.get("fieldSelector").split(",")
    others = ",".join(term for term in terms if not term.startswith((f"{_KIND}=", f"{_NAME}=")))
    pairs = ((k, others if k == "fieldSelector" else v) for k, v in request.query.pairs)
    query = Query(tuple(pairs))
    fields = Selection.about_events(selection.namespace, query).fields
    return evolve(selection, fields=fields, narrowed=is_about_part), evolve(request, query=query)


async def _former_parts(context: Context, subject: ObjectKey) -> set[ObjectKey]:
    """Only the journal knows whose a deleted pod was."""
    if context.past is None:
        return set()
    past, parts, turn = await context.past(subject.namespace, 0.0), set(), TimeSlice()
    is_own = await in_turns(scope.belonging(past.occurrences, subject))
    for it in past.occurrences:
        if is_own(it):
            parts.add(scope.key_of(it.about))
        await turn.rest()
    return parts
