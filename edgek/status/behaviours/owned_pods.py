"""What the state of its pods means for a workload, a Service or an autoscaler."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator

from edgek.api import parsed_texts
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.pod import (
    VOLUMES_KEPT,
)
from edgek.api.meta import Condition, ObjectKey
from edgek.api.pod import (
    Pod,
)
from edgek.api.workload import NEXT_IMAGES, Workload
from edgek.cluster.cache.snapshot import Snapshot, workload_of
from edgek.controllers import findings
from edgek.controllers.findings import top_workload
from edgek.controllers.settled import (
    SETTLED,
    SETTLING,
    UNSETTLED,
    Verdict,
    seconds_since,
)
from edgek.controllers.start_errors import (
    MESSAGE_CHARS_MAX,
)
from edgek.host.runtime.pull_advice import CORRECT_NAME
from edgek.projects import wording
from edgek.status.behaviours.pod_why import condition_messages, older_values
from edgek.status.behaviours.registry import settled
from edgek.status.explain import owners, remedies
from edgek.status.explain.why import PODS_SHOWN_MAX
from edgek.util.humanize import counted


def worst_pod(
    pods: Iterable[Pod], snapshot: Snapshot, now: float, rank: Callable[[Pod], int] = lambda _: 0
) -> tuple[ObjectKey, Verdict] | None:
    """Return the least settled pod: Unsettled before Settling, then the longest in that state,
    then the first by `rank` and name.

    Last comes a pod that waits for a part-time host. It is given as Unsettled because of itself, so
    that an owner which passes that on waits for the same host."""
    ranked = sorted(pods, key=lambda pod: (rank(pod), pod.key))
    answers = [(pod.key, settled(pod, snapshot, now)) for pod in ranked]
    bad = [a for a in answers if a[1].state != SETTLED] or [
        (key, Verdict(UNSETTLED, its.reason, its.since_s, causes=(key,)))
        for key, its in answers
        if its.awaited_hosts
    ]
    return min(bad, key=lambda a: (a[1].state != UNSETTLED, -a[1].since_s), default=None)


def because_of(key: ObjectKey, verdict: Verdict, snapshot: Snapshot) -> Verdict:
    """Return the verdict of an owner that passes on that of what it owns."""
    owned = snapshot.find(key)
    is_service = owned is not None and wording.service_of(owned, snapshot)
    return Verdict(
        verdict.state,
        verdict.reason if is_service else f"{key}: {verdict.reason}",
        verdict.since_s,
        remedy=verdict.steps,
        told=verdict.told if is_service else None,
        causes=verdict.causes,
        quotes=(key, *verdict.quotes),
    )


def awaited_images(workload: Workload, pods: Iterable[Pod], snapshot: Snapshot) -> Verdict | None:
    """Return the verdict of a workload whose old pods run until their nodes have the new images."""
    asking = [pod for pod in pods if NEXT_IMAGES in pod.metadata.annotations]
    if not asking:
        return None
    from edgek.controllers.workloads.next_images import pending

    waits = [(error, pod) for pod in asking if (error := pending(pod, snapshot)) is not None]
    if not waits:
        return None
    error, pod = max(waits, key=lambda wait: wait[0])
    old = "the old version" if wording.service_of(pod, snapshot) else pod.key
    reason = f"{old} keeps running until node {pod.spec.node_name} has the new images"
    if not error:
        return Verdict(SETTLING, reason, quotes=(pod.key,))
    running = {spec.image for spec in pod.spec.every_container}
    wanted = (spec.image for spec in workload.template().spec.every_container)
    image = next((name for name in wanted if name and name not in running), "")
    steps = remedies.of_failed_pull(pod, image, error, wording.edit(CORRECT_NAME, workload))
    reason += f": {parsed_texts.split_hint(error)[0][:MESSAGE_CHARS_MAX]}"
    now, said = "The old version keeps running.", parsed_texts.pull_error(error)
    told = owners.told(workload, snapshot, " cannot get its new image", now, said)
    return Verdict(UNSETTLED, reason, remedy=steps, told=told, quotes=(pod.key,))


def if_placed(
    workload: Workload, reason: str, ready_s: float, snapshot: Snapshot, now: float
) -> Verdict:
    """Return the verdict of a workload whose pods are all ready: Settled, if its rules hold."""
    # An idle agent does not need its memory.
    from edgek.controllers.workloads.placement_rules import broken_rule

    is_top = workload_of(workload, snapshot) is None
    breach = broken_rule(workload, snapshot, now) if is_top else None
    if breach is None:
        return Verdict(SETTLED, reason, ready_s)
    if breach.move is None:
        return Verdict(UNSETTLED, breach.reason, remedy=breach.remedy)
    return Verdict(SETTLING, breach.reason)


def refused(key: ObjectKey, reason: str, quota: str, since_s: float = 0.0) -> Verdict:
    """Return the verdict of a workload that admission does not let create something."""
    return Verdict(UNSETTLED, reason, since_s, remedy=remedies.of_refusal(quota, key))


def replicas_refused(
    key: ObjectKey, reason: str, failure: Condition, snapshot: Snapshot, since_s: float
) -> Verdict:
    """Return the verdict of a workload that has the condition ReplicaFailure."""
    if node := failure.facts.get("node"):
        return Verdict(UNSETTLED, reason, since_s, remedy=remedies.of_full_node(node, snapshot))
    return refused(key, reason, remedies.exceeded_quota(failure), since_s)


def all_ready_s(pods: Iterable[Pod], now: float) -> float:
    """Return the seconds for which all the pods have been ready."""
    conditions = [c for pod in pods if (c := podstate.ready_condition(pod)) is not None]
    return min((seconds_since(c.last_transition_time, now) for c in conditions), default=0.0)


def waited_for(
    pods: tuple[Pod, ...], snapshot: Snapshot, now: float, *, groups_alike: bool = False
) -> Iterator[str]:
    """List the pods that are not settled, with the reason for each. If it `groups_alike`, pods
    with the same reason share a line."""
    yield from condition_messages(pods, VOLUMES_KEPT)
    yield from older_values(pods, snapshot)
    answers = [(pod, settled(pod, snapshot, now)) for pod in pods]
    waiting = [(pod, answer) for pod, answer in answers if answer.state != SETTLED]
    groups = defaultdict[str, list[tuple[Pod, Verdict]]](list)
    for pod, answer in waiting:
        groups[answer.reason if groups_alike else str(pod.key)].append((pod, answer))
    shown = list(groups.values())[:PODS_SHOWN_MAX]
    for (pod, answer), *alike in shown:
        who = f"{pod.metadata.name} and {len(alike)} more" if alike else pod.metadata.name
        yield f"waiting for Pod {who}: {answer.reason} (for {answer.since_s:.0f}s)"
    if left := len(waiting) - sum(map(len, shown)):
        yield f"and for {counted(left, 'more pod')}"
    for pod, answer in [w for w in waiting if w[1].findings][:1]:
        yield from findings.lines(answer.findings, (top_workload(pod, snapshot) or pod).key)
