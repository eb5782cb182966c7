"""Keeps a node that has only a part of a backlog from running it on data. The functions are pure.

Removing the member that has the rest ends the wait for it, although it may have undone an edit.
That removal is refused until nothing in the store could start a pod that writes to data. No
controller runs meanwhile, so ReplicaSets and pods must be stopped one by one, with commands that do
not wait.
"""

from __future__ import annotations

import json
from collections.abc import Iterator

from edgek.api.cluster import Member
from edgek.api.codec import unstructure
from edgek.api.document import Doc
from edgek.api.kinds.cronjob import CronJob
from edgek.api.kinds.job import Job
from edgek.api.kinds.pod import Pod
from edgek.api.kinds.statefulset import StatefulSet
from edgek.api.meta import Object
from edgek.api.podspec.spec import PodSpec
from edgek.api.remedies.advice import command
from edgek.api.workload import WORKLOADS, Workload
from edgek.cluster.cache.hosts import members
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.replication.backlog import Behind
from edgek.errors import Conflict
from edgek.projects import stopping


def describe_wait(snapshot: Snapshot) -> str:
    """Say whom an interrupted node waits for, and how to go on without them."""
    names = sorted(_awaited(snapshot))
    removal = " && ".join(f"edgek node remove {name} --force" for name in names or ["HOST"])
    return (
        "this host has only a part of the changes that it missed, and the rest may undo an edit or "
        "a deletion in that part. It runs the pods that it ran before and carries out no change, "
        f"not even a promotion. Bring back {' or '.join(names) or 'another member'} for the rest. "
        f"If that is impossible, run `{removal}` here. This host then acts on the part, so that "
        "command first has you stop what writes to data"
    )


def _awaited(snapshot: Snapshot) -> set[str]:
    """Return the names of the members that have the rest. An older release did not record them."""
    ids = snapshot.presence.awaited
    return {member.key.name for member in snapshot.list(Member) if member.spec.node_id in ids}


def check_removal(name: str, me: str, snapshot: Snapshot) -> None:
    """Raise Conflict if removing that member would let node `me` run a partial history on data."""
    behind = snapshot.presence.behind
    awaited = _awaited(snapshot) or members(snapshot) - {me}
    if behind in (None, Behind.JOINING) or name not in awaited:
        return
    commands = list(_stop_commands(members(snapshot) - {name}, snapshot))
    if not commands:
        return
    problem = (
        f"remove node {name}: node {me} has only a part of the changes that it missed, "
        "and could run an edit that was undone later on your data"
    )
    if behind is Behind.REPLAYING:
        raise Conflict(problem, hint="it is still catching up; try again in a minute")
    raise Conflict(
        problem,
        hint=f"bring {name} back, or stop what writes to data: `{' && '.join(commands)}`. "
        "Then repeat the removal, apply your files, run `edgek start --all -n NAMESPACE`, "
        "and set `suspend: false` in the CronJobs that you suspended. "
        "The data of claims that are deleted in that part is then in `edgek volume trash`",
    )


def _stop_commands(staying: set[str], snapshot: Snapshot) -> Iterator[str]:
    """Yield a command for each object that could start a pod that writes to data."""
    for cron in snapshot.list(CronJob):
        if not cron.spec.suspend and _writes_data(cron.spec.job_template.spec.template.spec):
            yield _patch(cron, {"spec": {"suspend": True}})
    for kind in sorted(WORKLOADS):
        for workload in snapshot.list(WORKLOADS[kind]):
            has_claims = isinstance(workload, StatefulSet) and workload.spec.volume_claim_templates
            if has_claims or _writes_data(workload.template().spec):
                yield from _stop_workload(workload)
    for pod in snapshot.list(Pod):
        could_run = not pod.spec.node_name or pod.spec.node_name in staying
        is_over = pod.metadata.deletion_timestamp or stopping.has_ended(unstructure(pod))
        if could_run and not is_over and _writes_data(pod.spec):
            yield str(command("delete", pod.key, "--no-wait"))


def _stop_workload(workload: Workload) -> Iterator[str]:
    """Yield the command that keeps a workload from creating pods, if it still could."""
    if workload.SCALES or isinstance(workload, Job):
        for step in stopping.plan_stop([unstructure(workload)]):
            yield _patch(workload, step.patch or {})
    elif not workload.metadata.deletion_timestamp:
        yield str(command("delete", workload.key, "--no-wait"))


def _patch(obj: Object, patch: Doc) -> str:
    return str(command("patch", obj.key, "-p", json.dumps(patch)))


def _writes_data(spec: PodSpec) -> bool:
    """Return whether a container mounts a claim, a host path or a share for writing."""
    lasting = {v.name for v in spec.volumes if v.persistent_volume_claim or v.host_path or v.nfs}
    mounts = (mount for container in spec.every_container for mount in container.volume_mounts)
    return any(mount.name in lasting and not mount.read_only for mount in mounts)
