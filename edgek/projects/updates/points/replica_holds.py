"""Decides when a project's replicas must not be refreshed. The functions are pure.

They keep the point from before an update until that has passed or is undone, because a failover
would otherwise have only data that the new version may have damaged. They also never copy a project
that is half restored. This holds for the projects that have a history.
"""

from __future__ import annotations

from edgek.api.remedies.advice import UP, command
from edgek.api.remedies.steps import Step, edgek
from edgek.api.stored.group_record import PROBATION, REVERTING, SWITCHING
from edgek.api.stored.update_record import group_of
from edgek.cluster.cache.snapshot import Snapshot
from edgek.projects import wording
from edgek.projects.updates import history
from edgek.projects.updates.attempts import groups, project_attempts
from edgek.projects.updates.records import overtaken
from edgek.util.classes import frozen

# A replica that is held becomes Unsettled this much later than its `staleAfter`.
PATIENCE_S = 900.0  # An update or a restore that holds the replicas for longer is unusual.


@frozen
class Hold:
    """Why the replicas are not refreshed."""

    until: str  # a clause, such as "the restore has ended"
    remedy: Step  # for a hold that lasts too long


def of(namespace: str, snapshot: Snapshot) -> Hold | None:
    """Return what keeps the project's replicas from being refreshed, or None."""
    own = history.of(namespace, snapshot)
    if own is None:
        return None
    look = Step("see what it waits for:", edgek("status", "-n", namespace))
    restore = project_attempts.under_way(namespace, snapshot)
    if restore and restore.group.phase == REVERTING:
        return Hold("the restore has ended", look)
    for workload in groups.workloads(namespace, snapshot):
        group = group_of(workload)
        if group is None or not group.claims:
            continue
        if group.phase == REVERTING:
            return Hold("the rollback has ended", look)
        if group.phase in (SWITCHING, PROBATION):
            accept = command("rollout accept", workload.key)
            if wording.service_of(workload, snapshot):
                accept = wording.update(workload).plus("--accept")
            return Hold("the update has passed", Step("if the new version works, run:", accept))
    if overtaken.pending(own, snapshot):
        finish = Step("finish the update in the project's folder:", UP)
        return Hold("the update that `run` began has passed", finish)
    return None
