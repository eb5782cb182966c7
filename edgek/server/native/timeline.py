"""Serves GET /apis/edgek.dev/v1/timeline[/KIND/NAMESPACE/NAME]: what has happened.

Besides `sinceSeconds` or `sinceTime`, the query may have `limit` for the number of entries, and
`warnings=true` for those alone.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from functools import cache

import trio

from edgek.api.answers.timeline import Entry, Timeline
from edgek.api.kinds.namespace import Namespace
from edgek.api.machinery import times
from edgek.api.meta import ObjectKey
from edgek.api.registry import KINDS
from edgek.cluster.cache import hosts
from edgek.cluster.journal.occurrence import Past
from edgek.controllers.access.authorizer import Access
from edgek.controllers.settled import SETTLED, summarise
from edgek.errors import BadRequest, EdgekError, NotFound, PeerUnavailable
from edgek.server.context import Context, caught_up, named, not_found
from edgek.server.http.messages import Query, Reply, Request, Stream
from edgek.server.moment import Moment, moment
from edgek.server.native import insight
from edgek.server.routes import ApiRoute
from edgek.server.streams import pods
from edgek.status.behaviours.registry import judging, judging_all
from edgek.status.printers.ages import seconds_of
from edgek.status.timeline import absences, closing, story
from edgek.status.timeline.runs import Run
from edgek.status.timeline.scope import SITE, Reader
from edgek.util import memory
from edgek.util.classes import evolve
from edgek.util.humanize import abridged
from edgek.util.tasks.timeslice import in_turns

DELETED = "Deleted"
NO_NAMESPACE = "-"  # None has this name, so the answer has only what is outside namespaces.
SITE_ENTRIES = 20  # a screen
OBJECT_ENTRIES = 40
ENTRIES_MAX = 2000
QUOTES_MAX = 3
QUOTE_WAIT_S = 0.25  # for all of them
QUOTE_BYTES_MAX = 4096
QUOTE_CHARS_MAX = 160


async def serve(context: Context, route: ApiRoute, request: Request) -> Reply:
    with memory.bulk():
        return await _answer(context, route, request)


async def _answer(context: Context, route: ApiRoute, request: Request) -> Reply:
    subject, query = named(route)[1] if route.rest else SITE, request.query
    since = _since(query, context.now())
    limit = query.integer("limit", least=1) or (OBJECT_ENTRIES if route.rest else SITE_ENTRIES)
    namespace = subject.name if subject.kind == "Namespace" else subject.namespace
    if namespace:
        context.require("list", ObjectKey("Event", namespace, ""))
    past = await _past(context, namespace, since)
    await caught_up(context)
    at = moment(context)
    reader = _reader(context)
    asked = story.Question(subject, reader, min(limit, ENTRIES_MAX), query.flag("warnings"))
    told = await in_turns(story.telling(asked, past, at.view))
    state, reason = await _state(context, subject, at)
    if state == DELETED and not told.knows_subject:
        raise _unknown(context, subject, at, is_whole=not any(gap.host for gap in past.gaps))
    runs = await _quote_last_runs(context, request, told.runs[:QUOTES_MAX], at)
    step = closing.next_step(subject, state, runs, at.view, reader)
    step = step or await in_turns(closing.asking_behind(subject, at.now - since, at.view, reader))
    answer = Timeline(
        subject=story.subject_of(subject),
        since=times.epoch_to_wire(since),
        now=times.epoch_to_wire(at.now),
        entries=told.entries,
        leftOut=told.left_out,
        missing=told.missing,
        state=state,
        reason=reason if state != SETTLED or _is_absent_host(subject, at) else "",
        next=step,
    )
    return Reply.json(answer)


def _is_absent_host(subject: ObjectKey, at: Moment) -> bool:
    """A part-time host is Settled while it is off, and before it is known to be on."""
    return subject.kind == "Node" and not hosts.is_reachable(subject.name, at.view)


def _since(query: Query, now: float) -> float:
    seconds = query.integer("sinceSeconds", least=1)
    at = seconds_of(query.get("sinceTime")) if seconds is None else now - min(seconds, now)
    if at is None:
        raise BadRequest("read query: expected sinceSeconds, or sinceTime in RFC 3339")
    return max(0.0, at)


async def _past(context: Context, namespace: str, since: float) -> Past:
    if context.past is None:
        raise PeerUnavailable("tell what has happened: this agent keeps no journal of events")
    past = await context.past(namespace, since)
    if not any(map(absences.may_have_begun_earlier, past.occurrences)):
        return past
    ever = await context.past(NO_NAMESPACE, 0.0)
    whole = await in_turns(absences.adding_beginnings(past.occurrences, ever.occurrences))
    return evolve(past, occurrences=tuple(whole))


def _reader(context: Context) -> Reader:
    rights = context.rights
    return Reader(
        may_list_events=cache(lambda where: context.may("list", ObjectKey("Event", where, ""))),
        may_read_logs=lambda pod: rights is None or rights.allows(Access.to("get", pod, "log")),
        may_get=cache(lambda key: context.may("get", key)),
        sees_hosts=rights is None or rights.may_see_hosts(),
    )


async def _state(context: Context, subject: ObjectKey, at: Moment) -> tuple[str, str]:
    """Return the state and its reason. A project's are those of the objects in it."""
    if subject != SITE:
        if (obj := at.view.find(subject)) is None:
            return DELETED, ""
        if subject.kind != "Namespace" or obj.metadata.deletion_timestamp:
            verdict = await in_turns(judging(obj, at.view, at.now))
            return verdict.state, verdict.reason
    whole = await in_turns(judging_all(at.view, at.now))
    if context.rights is not None:
        whole = insight.visible(context, whole)
    causes = list(whole.causes)
    if subject != SITE:
        causes = [
            it for it in causes if subject.name in (key.namespace for key in (it.key, *it.affects))
        ]
        whole = summarise(it for it in whole.objects if it[0].namespace == subject.name)
    return whole.state, closing.reason_of(whole.state, causes) or whole.reason


def _unknown(context: Context, subject: ObjectKey, at: Moment, *, is_whole: bool) -> NotFound:
    message = not_found(KINDS.by_name[subject.kind], subject.name).message
    where = f" in the namespace {subject.namespace}" if subject.namespace else ""
    hint = f"no event{where} since then names it either"
    if not is_whole:
        hint += ", though some hosts' events are missing"
    namesakes = (subject._replace(namespace=it.key.name) for it in at.view.list(Namespace))
    other = next((key for key in namesakes if at.view.find(key) and context.may("get", key)), None)
    if other is not None:
        hint += f"; there is one in {other.namespace}, so add -n {other.namespace}"
    else:
        hint += "; check the name and -n" if subject.namespace else "; check the name"
    error = NotFound(message, hint=hint)
    error.facts = {"cause": "NoHistory"}
    return error


async def _quote_last_runs(
    context: Context, request: Request, runs: Sequence[tuple[Entry, Run]], at: Moment
) -> list[Run]:
    """Return the runs whose logs are not known to be gone."""
    gone = set[Run]()

    async def quote(entry: Entry, run: Run) -> None:
        with suppress(EdgekError):  # Its host may answer later.
            try:
                entry["quote"] = await _last_line(context, request, run)
            except NotFound, BadRequest:
                gone.add(run)

    with trio.move_on_after(QUOTE_WAIT_S):
        async with trio.open_nursery() as nursery:
            for entry, run in runs:
                if not closing.is_out_of_reach(run.host, at.view):
                    nursery.start_soon(quote, entry, run)
    return [run for _, run in runs if run not in gone]


async def _last_line(context: Context, request: Request, run: Run) -> str:
    route = ApiRoute("log", KINDS.by_name["Pod"], run.pod.namespace, run.pod.name, "log")
    wanted = {
        "container": run.container,
        "previous": str(run.is_previous).lower(),
        "tailLines": "1",
        "limitBytes": str(QUOTE_BYTES_MAX),
    }
    path = f"/api/v1/namespaces/{run.pod.namespace}/pods/{run.pod.name}/log"
    asking = evolve(
        request, method="GET", path=path, query=Query(tuple(wanted.items())), headers={}
    )
    line = bytearray()

    async def take(chunk: bytes) -> None:
        line.extend(chunk[: QUOTE_BYTES_MAX - len(line)])

    answer = await pods.log(context, route, asking)
    assert isinstance(answer, Stream), "only a WebSocket gets another answer"
    await answer.produce(take)
    return abridged(line.decode(errors="replace").strip(), QUOTE_CHARS_MAX)
