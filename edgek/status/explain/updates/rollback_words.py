"""The words about a version and writes that a rollback or a restore has taken back. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime

from edgek.api import parsed_texts
from edgek.api.kinds import pod_state as podstate
from edgek.api.remedies.advice import UP
from edgek.api.remedies.steps import Step, Steps, edgek
from edgek.api.stored import digests
from edgek.api.stored.group_record import Group
from edgek.api.stored.update_record import Update, as_run, update_of
from edgek.api.workload import Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.settled import Explanation
from edgek.controllers.storage import losses
from edgek.controllers.storage.losses import Loss
from edgek.projects import wording
from edgek.projects.updates import probation
from edgek.projects.updates.attempts import partial_points
from edgek.projects.updates.records import undone
from edgek.util.classes import evolve
from edgek.util.humanize import counted

_UNITS_S = {"day": 86400, "hour": 3600, "minute": 60}
_EXITS = {"ExitedTwice": "exited twice", "KeptExiting": "kept exiting", "Exited": "exited"}


def of_failed(
    workload: Workload,
    update: Update,
    members: list[Workload],
    gaps: list[Loss],
    snapshot: Snapshot,
) -> tuple[Explanation, Steps]:
    """Tell of a service whose update has been rolled back, with that of the other `members`."""
    project = workload.key.namespace
    state = _what_runs(members, snapshot)
    has_rewound = update.group.claims if update.group else update.data
    if has_rewound and gaps:
        state += f", on its data of {moment(gaps[-1].since)}. {taken_back(gaps)}"
    elif has_rewound:
        state += ", on its data from before the upgrade."
    else:
        state += ". No data was taken back."
    state += _kept_data(project, update, snapshot)
    if tags := replaced_tags(members):
        step = put_back(tags.values(), workload)
    elif edited := [it for it in members if undone.good_stamp(it) is None]:
        names = _joined(wording.title(it, snapshot) for it in edited)
        step = wording.edit(f"take back the last change of {names}", workload)
    else:
        dismiss = edgek("project", "dismiss", project)
        step = Step("stay on this version until a newer one appears, with", dismiss)
    return evolve(failure(workload, update.fault, snapshot), now=state), (step, _retry(workload))


def of_held_back(workload: Workload, snapshot: Snapshot) -> tuple[Explanation, Steps]:
    """Tell of a service that a person has restored, or edited since its rollback."""
    project = workload.key.namespace
    service = wording.service_of(workload, snapshot)
    if tags := replaced_tags([workload]):
        happened = f"The Compose file of {project} names {_joined(tags)}, which was undone."
        now = f"Service {service} stays on {_joined(tags.values())}."
        steps = put_back(tags.values(), workload), _retry(workload)
        return Explanation(happened, now, service=service), steps
    happened = f"Service {service} of {project} has the version and settings of a restore point."
    now = "They stay until you edit the service or upgrade to a newer image."
    return Explanation(happened, now, service=service), (_retry(workload),)


def failure(
    workload: Workload, fault: str, snapshot: Snapshot, *, quotes: bool = True
) -> Explanation:
    """Say why an update is rolled back, with the end of the log. `fault` is as in its record.

    Without `quotes`, the sentence has only its names and numbers, and none of its text."""
    project = workload.key.namespace
    facts, log = parsed_texts.facts_of_fault(fault)
    service = facts.get("service") or wording.service_of(workload, snapshot)
    cause = facts["cause"]
    if cause == "Undone":
        return Explanation(f"The upgrade of {project} was undone.", service=service)
    if "text" in facts and not quotes:
        return Explanation(
            f"The upgrade of {project} failed at service {service}.", service=service
        )
    if facts.get("reason") == "OOMKilled":
        why = f"service {service} ran out of memory"
    elif cause in _EXITS:
        why = f"service {service} {_EXITS[cause]} with code {facts['code']}"
    elif cause == "Migration":
        why = f"service {service} ended with {facts['text']}"
    elif cause == "Stuck":
        why = f"it cannot start: {facts['text']}"
    else:
        why = "it runs, but is not ready" if cause == "Unready" else facts["text"]
    if "seconds" in facts:
        why = f"service {service} did not come up within {facts['seconds']} seconds: {why}"
    return Explanation(f"The upgrade of {project} failed: {why}.", log=log, service=service)


def replaced_tags(workloads: Iterable[Workload]) -> dict[str, str]:
    """Map each image that the specs name in place of a good one to that good one."""
    tags = {}
    for workload in workloads:
        update = update_of(workload)
        template = (update and update.good) or as_run(workload).template()
        good = {it.name: it.image for it in template.spec.every_container}
        for container in workload.template().spec.every_container:
            earlier = good.get(container.name)
            if container.image and earlier and earlier != container.image:
                tags[container.image] = earlier
    return tags


def put_back(images: Iterable[str], workload: Workload, risk: str = "") -> Step:
    """Return the step that makes the file name these images again."""
    change = f"put {_joined(images)} back into the Compose file"
    if wording.has_up(workload):
        return Step(f"{change}, and run", UP, risk)
    return Step(f"{change}, and push that to git{risk}")


def unsaved(project: str, group: Group, snapshot: Snapshot) -> str:
    """Name the data that an undo of the group's update would leave as the new version wrote it."""
    names = partial_points.unsaved(project, group, snapshot)
    return _joined(wording.place_name(project, name, snapshot) for name in names)


def outermost(gaps: list[Loss]) -> list[Loss]:
    """Leave out each gap that lies inside a later one, as after two restores to one point."""
    return [
        gap
        for index, gap in enumerate(gaps)
        if not any(it.since <= gap.since and gap.until <= it.until for it in gaps[index + 1 :])
    ]


def taken_back(gaps: list[Loss]) -> str:
    """Say which writes are missing. It follows a sentence with the time of the last gap's start."""
    *earlier, (since, until) = ((gap.since, gap.until) for gap in outermost(gaps))
    text = f"Writes of the {_length(until - since)} since then were taken back."
    spans = [f"from {moment(start)} to {moment(end)}" for start, end in earlier]
    if len(spans) > losses.SHOWN_MAX:
        spans = [*spans[-losses.SHOWN_MAX :], "of earlier periods"]
    return f"{text} So were those {' and '.join(spans)}." if spans else text


def moment(at: float) -> str:
    """Return a time in this host's zone."""
    return f"{datetime.fromtimestamp(at).astimezone():%Y-%m-%d %H:%M:%S %Z}"


def _length(seconds: float) -> str:
    for unit, length_s in _UNITS_S.items():
        if seconds >= 2 * length_s:
            return counted(round(seconds / length_s), unit)
    return counted(max(1, round(seconds)), "second")


def _retry(workload: Workload) -> Step:
    return Step("try the newer version again with", wording.retry(workload), is_choice=True)


def _what_runs(members: list[Workload], snapshot: Snapshot) -> str:
    """Return a clause such as "postgres:16 runs again"."""
    tags = set(replaced_tags(members).values())
    names = {name for it in members for name in digests.names_in(as_run(it).template())}
    subject = min(tags) if len(tags) == 1 else f"The earlier version ({_joined(tags or names)})"
    runs = all(_runs(member, snapshot) for member in members)
    return f"{subject} {'runs again' if runs else 'is back'}"


def _runs(workload: Workload, snapshot: Snapshot) -> bool:
    pods = filter(podstate.is_active, probation.pods_of(as_run(workload), snapshot).new)
    reachable = (pod for pod in pods if pod.spec.node_name not in snapshot.presence.away)
    return any(it.state.running for pod in reachable for it in pod.status.container_statuses)


def _kept_data(project: str, update: Update, snapshot: Snapshot) -> str:
    """Return a sentence on the data of which the update had no copy, or ""."""
    lacks = update.group.lacks if update.group else ()
    names = _joined(wording.place_name(project, name, snapshot) for name in lacks)
    return f" The data in {names} is as the new version left it." if names else ""


def _joined(names: Iterable[str]) -> str:
    return " and ".join(sorted(set(names)))
