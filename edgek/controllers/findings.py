"""Reads the history for the verdicts, and puts its findings into words."""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api.kinds import pod_state as podstate
from edgek.api.machinery import times
from edgek.api.meta import Object, ObjectKey
from edgek.api.pod import Pod
from edgek.api.remedies.advice import command
from edgek.api.workload import Workload
from edgek.cluster.cache.history import Finding
from edgek.cluster.cache.snapshot import Snapshot, workload_of
from edgek.util.humanize import counted

EXPECTED = "edgek.dev/oscillation"  # With the value "expected", the history is not consulted.
CRASHES = "crashes"  # the topic of a pod's series of crashes
# A person or its node stopped it, or the node lost power.
NOT_A_CRASH = (podstate.STOPPED, podstate.CUT_OFF, "ContainerStatusUnknown")
HANDOVER_S = 60.0  # A pod that is created this soon after another ended is its replacement.


def findings_of(obj: Object, snapshot: Snapshot, now: float) -> tuple[Finding, ...]:
    """Return the object's oscillations, except for crashes, which a pod's own verdict weighs."""
    found = tuple(f for f in snapshot.history.findings(obj.key, now) if f.type != "CrashLoop")
    return () if found and obj.metadata.annotations.get(EXPECTED) == "expected" else found


def evidence(finding: Finding) -> str:
    """For example, "... it became unready 3 times since 2027-01-04T10:00:00Z"."""
    by = f" by {' and '.join(finding.writers)}" if finding.writers else ""
    since = times.epoch_to_wire(finding.since)
    return f"{finding.what} {counted(finding.count, 'time')} since {since}{by}"


def lines(findings: tuple[Finding, ...], key: ObjectKey) -> Iterator[str]:
    """Yield the lines of `why` that follow a verdict, which has named the first finding."""
    yield from map(evidence, findings[1:])
    yield from dict.fromkeys(f"likely remedy: {finding.remedy}" for finding in findings)
    if findings:
        quiet_s = max(finding.quiet_s for finding in findings)
        yield (
            f"it stays Unsettled until it has been quiet for {quiet_s:.0f}s; "
            f"if you have fixed it, run: {command('dismiss', key)}"
        )


def top_workload(pod: Pod, snapshot: Snapshot) -> Workload | None:
    """Return the pod's workload, or the Deployment of its ReplicaSet."""
    owner = workload_of(pod, snapshot)
    return None if owner is None else workload_of(owner, snapshot) or owner


def unready_since(pod: Pod, snapshot: Snapshot) -> float:
    """Return when the pod was created, or the first of the pods before it that never got ready."""
    created, top = podstate.created_at(pod), top_workload(pod, snapshot)
    earlier = snapshot.history.of(top.key).never_ready if top is not None else None
    if earlier is None or created > earlier[1] + HANDOVER_S:
        return created
    return min(created, earlier[0])
