"""Builds the documents of `status` and `why`.

They are computed from the cache on request, so an idle agent does no work for them.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Iterator
from itertools import groupby
from typing import TYPE_CHECKING, Any

from attrs import evolve

from edgek.api import levels
from edgek.api.cluster import Member
from edgek.api.kinds.job import Job
from edgek.api.machinery import times
from edgek.api.meta import Object, ObjectKey
from edgek.api.pod import Pod
from edgek.api.podspec.options import COMPOSE_PROJECT
from edgek.api.registry import Kind
from edgek.api.remedies.steps import Step, edgek, remedy_of
from edgek.api.stored.group_record import PROBATION
from edgek.api.stored.update_record import update_of
from edgek.api.workload import WORKLOADS, Workload
from edgek.cluster.cache import part_time
from edgek.cluster.cache.history import Finding
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Document
from edgek.controllers.findings import evidence
from edgek.controllers.scheduler.priority import runs_to_end
from edgek.controllers.settled import (
    SETTLING,
    UNSETTLED,
    WARNING,
    Cause,
    Summary,
    Verdict,
    summarise,
)
from edgek.server.context import Context, not_found
from edgek.server.http.messages import Query, Request
from edgek.server.moment import Moment, moment
from edgek.server.native import conflicts
from edgek.server.rest.events import cluster_events
from edgek.server.rest.selection import Selection
from edgek.status.behaviours.registry import (
    explain,
    judging,
    judging_all,
    judging_around,
    settled,
)
from edgek.util.tasks.timeslice import TimeSlice, in_turns

if TYPE_CHECKING:
    from edgek.controllers.storage.places import WorkloadPlace

DATA_KINDS = ("Pod", "PersistentVolumeClaim")  # Who may list both sees a namespace's data.
# These sections hold counters. Their changes do not wake a watcher.
COUNTING = frozenset({"api", "cache", "store", "controllers", "dns"})
HOST_PATH = "HostPathNotAccessible"  # the reason of an Event
UNSETTLED_MAX = 200  # listed in one status; the count says how many there are
NOBODY = ObjectKey("", "", "")  # in place of an object that the client may not get
HIDDEN = "the cause is in an object that your role does not cover"
ASK = Step("ask a cluster administrator to run", edgek("status"))
LOOK = Step("run", edgek("status", "--all"), condition="to see what it means for your objects")

Overviews = Callable[[Context, Snapshot, float], Awaitable[object]]  # makes the key `projects`


async def status(
    context: Context, *, every: bool = False, overviews: Overviews | None = None
) -> dict[str, Any]:
    """The document of `GET status`; keys of the status source win. `every` lifts UNSETTLED_MAX.

    The verdicts are those of one moment, since a mix of two could be Settled although neither
    was."""
    view, now = moment(context)
    whole, turn = await in_turns(judging_all(view, now)), TimeSlice()
    whole = whole if context.rights is None else visible(context, whole)
    entries = []
    for key, verdict in whole.objects if every else whole.objects[:UNSETTLED_MAX]:
        await turn.rest()
        entries.append(_entry(key, verdict, now))
        if verdict.state == UNSETTLED and _has_failed_for_good(key, view, now):
            entries[-1]["failedForGood"] = True
    causes = []
    found = (*whole.causes, *conflicts.warnings(context))
    for cause in sorted(found, key=lambda cause: cause.state == SETTLING):
        await turn.rest()
        causes.append(_with_message(context, cause))
    await turn.rest()
    data = _data(context)
    await turn.rest()
    projects = {"projects": await overviews(context, view, now)} if overviews else {}
    node = context.config.node_name
    return {
        "node": node,
        "featureLevel": levels.common(context.cache.snapshot.list(Member), node),
        "settled": {"state": whole.state, "reason": whole.reason},
        "unsettled": entries,
        "unsettledCount": len(whole.objects),
        "causes": causes,
        **_part_time(context, whole),
        **_probation(context),
        **data,
        **_host_status(context),
        **projects,
    }


def _has_failed_for_good(key: ObjectKey, snapshot: Snapshot, now: float) -> bool:
    from edgek.status.reports import starts  # An idle agent does not need its memory.

    return starts.has_failed_for_good(snapshot.find(key), snapshot, now)


def visible_places(context: Context) -> list[WorkloadPlace]:
    """The places with data in the namespaces that the client's roles cover."""
    from edgek.controllers.storage import places

    return [it for it in places.of(context.cache.snapshot) if may_see_data(context, it.namespace)]


def may_see_data(context: Context, namespace: str) -> bool:
    return all(context.may("list", ObjectKey(kind, namespace, "")) for kind in DATA_KINDS)


def _part_time(context: Context, whole: Summary) -> Document:
    """The part-time hosts that are off, and the work that is Settled but waits for them."""
    waiting = []
    for key, hosts in whole.waiting:
        obj = context.cache.snapshot.find(key)
        if not isinstance(obj, Workload | Pod):
            continue
        if key.kind == "Job" or obj.metadata.controller_ref() is None:
            project = obj.metadata.labels.get(COMPOSE_PROJECT, "")
            waiting.append({**key._asdict(), "project": project, "hosts": list(hosts)})
    off = sorted({host for _, hosts in whole.waiting for host in hosts})
    part = {"off": off, "waiting": waiting, "pinned": _pinned_hosts(context)}
    snapshot = context.cache.snapshot
    unheard = part_time.hosts(snapshot) & snapshot.presence.unknown
    if unknown := sorted(n for n in unheard if context.may("get", ObjectKey("Node", "", n))):
        part["unknown"] = unknown
    return {"partTime": part} if any(part.values()) else {}


def _pinned_hosts(context: Context) -> list[str]:
    """The full-time hosts, if they go on without a majority."""
    snapshot = context.cache.snapshot
    if not (marked := part_time.hosts(snapshot)):
        return []
    from edgek.status.explain.hosts import absences  # An idle agent does not need its memory.

    if absences.lacks_pins(snapshot):
        return []
    names = part_time.pinning(snapshot.list(Member), marked, snapshot.presence)
    return sorted(name for name in names if context.may("get", ObjectKey("Node", "", name)))


def _probation(context: Context) -> Document:
    """The projects whose update is on probation. They may be Settled all the same."""
    snapshot = context.cache.snapshot
    names = set[str]()
    for workload in (it for cls in WORKLOADS.values() for it in snapshot.list(cls)):
        update = update_of(workload)
        is_tried = update and update.new and update.group and update.group.phase == PROBATION
        if is_tried and context.may("get", workload.key):
            names.add(workload.key.namespace)
    return {"probation": sorted(names)} if names else {}


def _data(context: Context) -> Document:
    found = visible_places(context)
    counts = {"places": len(found), "unscheduled": sum(not place.schedules for place in found)}
    snapshot = context.cache.snapshot
    keys = {ObjectKey("BackupSchedule", "", name) for place in found for name in place.schedules}
    schedules = filter(None, map(snapshot.find, keys))
    if failing := sum(settled(it, snapshot, context.now()).state == UNSETTLED for it in schedules):
        counts["failingSchedules"] = failing
    if unsaved := sum(not p.is_backed_up(snapshot) for p in found if p.schedules):
        counts["notYetSaved"] = unsaved
    if context.rights is not None and not context.rights.is_administrator:
        counts["mayProtect"] = False
    return {"data": counts} if found else {}


def visible(context: Context, whole: Summary) -> Summary:
    """The cluster's state, with only the objects that the client may get."""
    part = summarise(item for item in whole.objects if context.may("get", item[0]))
    reason = part.reason if part.state == whole.state else HIDDEN
    causes = tuple(_covered(context, whole.causes))
    waiting = tuple(item for item in whole.waiting if context.may("get", item[0]))
    return Summary(whole.state, reason, part.objects, causes, waiting)


def _covered(context: Context, causes: Iterable[Cause]) -> Iterator[Cause]:
    """The causes of one state that the client may not see become one, which names none of them."""
    for state, same in groupby(causes, lambda cause: cause.state):
        hidden: list[list[ObjectKey]] = []  # what each affects
        for cause in same:
            seen = [key for key in (cause.key, *cause.affects) if context.may("get", key)]
            if context.may("get", cause.source):
                key = cause.key if cause.key in seen else cause.source
                yield evolve(cause, key=key, affects=tuple(k for k in seen if k != key))
            elif state == WARNING and (warned := [k for k in seen if k != cause.key]):
                # What a warning affects has the same warning itself.
                yield evolve(cause, key=warned[0], source=warned[0], affects=tuple(warned[1:]))
            else:
                hidden.append(seen)
        # A warning changes no state, so it matters only to those whom it affects.
        if any(hidden) or (hidden and state != WARNING):
            affects = tuple(sorted({key for seen in hidden for key in seen}))
            steps = (ASK, LOOK) if affects else (ASK,)
            remedy = remedy_of(steps)
            yield Cause(NOBODY, NOBODY, state, HIDDEN, remedy, affects=affects, steps=steps)


def _host_status(context: Context) -> Document:
    parts, rights = context.status_source(), context.rights
    if rights is None or rights.is_administrator:
        return parts
    if not rights.may_see_hosts():
        return {name: part for name, part in parts.items() if name == "version"}
    # The errors of the manifests folder can quote a Secret.
    return {name: part for name, part in parts.items() if name != "filedrop"}


async def why(
    context: Context, kind: Kind, key: ObjectKey, at: Moment | None = None
) -> dict[str, Any]:
    """{"kind", "namespace", "name", "settled", "causes", "lines"}, a Job's "progress", and as
    "queue" the line that says who is ahead of it. Raises NotFound."""
    snapshot, now = at or moment(context)
    obj = snapshot.find(key)
    if obj is None:
        raise not_found(kind, key.name)
    entry = _entry(key, await in_turns(judging(obj, snapshot, now)), now)
    named = {field: entry.pop(field) for field in ("kind", "namespace", "name")}
    causes, turn = [], TimeSlice()
    if entry["state"] == UNSETTLED:
        around = await in_turns(judging_around(obj, snapshot, now))
        for cause in _covered(context, (it for it in around.causes if it.state == UNSETTLED)):
            causes.append(_with_message(context, cause))
            await turn.rest()
    lines = list(explain(obj, snapshot, now))
    queue = _in_queue(context, obj, snapshot)
    lines[1:1] = queue.values()
    answer = {**named, "settled": entry, "causes": causes, "lines": lines, **queue}
    if isinstance(obj, Job):
        from edgek.status.explain import job_progress  # An idle agent does not need its memory.

        await turn.rest()
        answer["progress"] = job_progress.of(obj, snapshot)
    return answer


def _in_queue(context: Context, obj: Object, snapshot: Snapshot) -> dict[str, str]:
    """Return {"queue": a line that says who is ahead}, if any is."""
    owner = obj.metadata.controller_ref() if isinstance(obj, Pod) else None
    waits = isinstance(obj, Pod) and not obj.spec.node_name and runs_to_end(obj)
    if not waits and not isinstance(obj, Job):
        return {}
    from edgek.status.explain.ahead import ahead_of  # Only a cluster with Jobs loads it.

    ahead = ahead_of(owner.uid if owner else obj.metadata.uid or "", snapshot, context.may)
    return {"queue": f"ahead in the queue: {ahead}"} if ahead else {}


async def host_path_warnings(context: Context, request: Request, key: ObjectKey) -> list[str]:
    """Return what a pod's node found out about access to its host paths. Only that node knows the
    owners and the id mapping, and it reports them as Events when it starts a container."""
    pod = context.cache.snapshot.find(key)
    if not isinstance(pod, Pod) or not context.may("list", ObjectKey("Event", key.namespace, "")):
        return []
    if not pod.claim_names() and not any(volume.host_path for volume in pod.spec.volumes):
        return []
    query = Query((("fieldSelector", f"involvedObject.name={key.name},reason={HOST_PATH}"),))
    nodes = {pod.spec.node_name} - set(context.cache.presence.away)
    asked = tuple(node for node in cluster_events.others(context, request) if node in nodes)
    far = await cluster_events.gather(
        context, asked, Selection.about_events(key.namespace, query), query
    )
    messages = (
        f"when it was started, {event['message']}"
        for event in (*context.store.list("Event", key.namespace).docs, *far.docs)
        if event.get("reason") == HOST_PATH
        and event["involvedObject"].get("uid") == pod.metadata.uid
    )
    return list(dict.fromkeys(messages))


def without_clocks(value: Any) -> Any:
    """The document without timers and counters, for detecting real changes."""
    if isinstance(value, dict):
        return {
            k: without_clocks(v)
            for k, v in value.items()
            if k not in COUNTING and not k.endswith("Seconds")
        }
    if isinstance(value, list):
        return [without_clocks(v) for v in value]
    return value


def _entry(key: ObjectKey, verdict: Verdict, now: float) -> dict[str, Any]:
    optional = {
        "findings": [_finding(finding, now) for finding in verdict.findings],
        "remedy": verdict.remedy,
        "rolledBack": verdict.is_rolled_back,
        "warnings": [{"text": it.text, "remedy": it.remedy} for it in verdict.warnings],
    }
    return {
        **key._asdict(),
        "state": verdict.state,
        "reason": verdict.reason,
        "sinceSeconds": int(verdict.since_s),
        **{name: value for name, value in optional.items() if value},
    }


def _with_message(context: Context, cause: Cause) -> dict[str, Any]:
    from edgek.status.words import translate  # An agent without causes does not need its memory.

    entry = cause_entry(cause)
    if message := translate.message_of(cause, context.cache.snapshot, context.now(), context.may):
        entry["message" if message["projects"] else "advice"] = message
    return entry


def cause_entry(cause: Cause) -> dict[str, Any]:
    return {
        "id": cause.id,
        **cause.key._asdict(),
        "source": cause.source._asdict(),
        "state": cause.state,
        "reason": cause.reason,
        "remedy": cause.remedy,
        "sinceSeconds": int(cause.since_s),
        "affects": [key._asdict() for key in cause.affects],
        "recurring": cause.recurring,
        "successor": cause.successor._asdict() if cause.successor else None,
    }


def _finding(finding: Finding, now: float) -> dict[str, Any]:
    return {
        "type": finding.type,
        "evidence": evidence(finding),
        "count": finding.count,
        "since": times.epoch_to_wire(finding.since),
        "writers": list(finding.writers),
        "remedy": finding.remedy,
        "quietSeconds": round(finding.quiet_s),
        "remainingSeconds": round(finding.until - now),
    }
