"""The messages about a project that runs an earlier version than it asks for. Pure."""

from __future__ import annotations

from collections.abc import Iterable

from edgek.api import released_texts
from edgek.api.kinds import pod_state as podstate
from edgek.api.stored import digests
from edgek.api.stored.update_record import ROLLED_BACK, Update, as_run, update_of
from edgek.api.workload import Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.projects import wording
from edgek.projects.updates import probation
from edgek.projects.updates.attempts import groups
from edgek.projects.updates.records import undone
from edgek.status.explain import group_updates
from edgek.status.explain.rewinds import unaccepted
from edgek.status.words import rewinds
from edgek.status.words.draft import Draft
from edgek.status.words.terms import reworded
from edgek.util.classes import evolve

_EXITS = {"ExitedTwice": "exited twice", "KeptExiting": "kept exiting", "Exited": "exited"}


def draft(workload: Workload, snapshot: Snapshot, now: float) -> Draft:
    """Return the message for a service whose update has been rolled back."""
    project = workload.key.namespace
    update = update_of(workload)
    if not (update and update.state == ROLLED_BACK):
        return held_back(workload, snapshot)
    keys = {workload.key, *group_updates.rolled_back(project, update, snapshot)}
    members = [it for it in groups.workloads(project, snapshot) if it.key in keys]
    told = failure(workload, update.fault, snapshot)
    state = _what_runs(members, snapshot)
    choices = (*told.choices, _retry(workload))
    has_rewound = update.group.claims if update.group else update.data
    if has_rewound and (gaps := unaccepted(project, snapshot)):
        state += f", on its data of {rewinds.moment(gaps[-1].since, now)}. "
        state += rewinds.taken_back(gaps, now)
        choices += rewinds.ways_forward(project, gaps[-1], snapshot)
    elif has_rewound:
        state += ", on its data from before the upgrade."
    else:
        state += ". No data was taken back."
    told = evolve(told, now=state + _kept_data(project, update, snapshot), choices=choices)
    if tags := replaced_tags(members):
        return evolve(told, step=put_back(tags.values(), workload))
    if edited := [it for it in members if undone.good_stamp(it) is None]:
        names = _joined(wording.title(it, snapshot) for it in edited)
        step = f"take back the last change of {names} in the Compose file"
        return evolve(told, step=f"{step}, and {applying(workload)}")
    step = f"stay on this version until a newer one appears, with `edgek project dismiss {project}`"
    return evolve(told, step=step, action="dismiss")


def held_back(workload: Workload, snapshot: Snapshot) -> Draft:
    """Return the message for a service that a person has restored, or edited since its rollback."""
    project = workload.key.namespace
    service = wording.service_of(workload, snapshot)
    tags = replaced_tags([workload])
    if not tags:
        return Draft(
            f"Service {service} of {project} has the version and settings of a restore point.",
            "They stay until you edit the service or upgrade to a newer image.",
            choices=(_retry(workload),),
            service=service,
        )
    return Draft(
        f"The Compose file of {project} names {_joined(tags)}, which was undone.",
        f"Service {service} stays on {_joined(tags.values())}.",
        put_back(tags.values(), workload),
        (_retry(workload),),
        service=service,
    )


def failure(workload: Workload, fault: str, snapshot: Snapshot) -> Draft:
    """Say why an update is rolled back, with the end of the log. `fault` is as in its record."""
    project = workload.key.namespace
    facts, log = released_texts.facts_of_fault(fault)
    service = facts.get("service") or wording.service_of(workload, snapshot)
    cause = facts["cause"]
    if cause == "Undone":
        return Draft(f"The upgrade of {project} was undone.", service=service)
    if facts.get("reason") == "OOMKilled":
        why = f"service {service} ran out of memory"
    elif cause in _EXITS:
        why = f"service {service} {_EXITS[cause]} with code {facts['code']}"
    elif cause == "Migration":
        why = f"service {service} ended with {facts['text']}"
    else:
        why = reworded(facts["text"], project, snapshot)
    if cause == "Deadline":
        why = f"service {service} did not come up within {facts['seconds']} seconds: {why}"
    return Draft(f"The upgrade of {project} failed: {why}.", log=log, service=service)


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


def put_back(images: Iterable[str], workload: Workload) -> str:
    """Return the step that makes the file name these images again."""
    return f"put {_joined(images)} back into the Compose file, and {applying(workload)}"


def applying(workload: Workload) -> str:
    """Say how an edit of the file reaches the service."""
    return "run `edgek compose up -d`" if wording.has_up(workload) else "push that to git"


def _retry(workload: Workload) -> str:
    return f"Try the newer version again with `{wording.retry(workload)}`."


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
