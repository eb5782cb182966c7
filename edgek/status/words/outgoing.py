"""Makes the causes that may leave the cluster: they hold nothing that a container printed. Pure.

A container's output can have passwords, and a receiver is outside the cluster's roles. No text is
searched for it. A pod is judged again without the fields that hold its output. A verdict that may
quote a pod, a failed update or a sensor's answer is replaced by a sentence made from fields.
"""

from __future__ import annotations

from edgek.api.autoscalers import AUTOSCALERS
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.pod import HEALTHY, PROBES_PASSING
from edgek.api.meta import Object
from edgek.api.pod import ContainerState, ContainerStatus, Pod
from edgek.api.stored.group_record import PROBATION, REVERTING
from edgek.api.stored.update_record import update_of
from edgek.api.workload import Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.settled import UNSETTLED, Cause, judge
from edgek.controllers.start_errors import NO_IMAGE
from edgek.status.behaviours.pod import POD
from edgek.status.explain import owners
from edgek.status.explain.updates import rollback_words
from edgek.status.words import translate
from edgek.util.classes import evolve

# A container that waits for one of these reasons has not started, so its message is not its own.
_BEFORE_START = (
    *NO_IMAGE,
    "ContainerCreating",
    "CreateContainerConfigError",
    "CreateContainerError",
    podstate.NO_POINT,
    podstate.OVERTAKEN,
)
_IN_PLACE_OF_OUTPUT = {HEALTHY: "its health check fails", PROBES_PASSING: "a probe fails"}


def for_sending(cause: Cause, snapshot: Snapshot, now: float) -> Cause:
    """Return the cause with its message. Its id and steps stay as they are."""
    if cause.state == UNSETTLED:
        cause = _unquoted(cause, snapshot, now)
    message = translate.message_of(cause, snapshot, now, quotes_faults=False)
    if message:
        message["log"] = []
    return evolve(cause, message=message, told=None)


def _unquoted(cause: Cause, snapshot: Snapshot, now: float) -> Cause:
    source = snapshot.find(cause.source)
    if source is None:
        reason = "it is not as specified" if cause.source.namespace else cause.reason
        return evolve(cause, reason=reason, told=None)
    if isinstance(source, Pod):
        verdict = judge(_without_output(source), snapshot, now, POD.settled)
        if verdict.state == UNSETTLED and all(key.kind != Pod.KIND for key in verdict.causes):
            return evolve(cause, reason=verdict.reason, told=verdict.told)
        return _in_other_words(cause, source, "it does not run as specified", snapshot)
    if isinstance(source, Workload) and (of_update := _of_update(cause, source, snapshot)):
        return of_update
    if cause.quotes_pods:
        return _in_other_words(cause, source, "its containers do not run as specified", snapshot)
    if isinstance(source, AUTOSCALERS) and cause.told is None:
        return _in_other_words(cause, source, "it cannot scale as specified", snapshot)
    return cause


def _in_other_words(cause: Cause, source: Object, reason: str, snapshot: Snapshot) -> Cause:
    return evolve(cause, reason=reason, told=owners.tell(source, snapshot, reason))


def _of_update(cause: Cause, workload: Workload, snapshot: Snapshot) -> Cause | None:
    """Return None unless an update has failed or is being tried. Its record quotes the log."""
    update = update_of(workload)
    group = update.group if update else None
    if group and group.phase == REVERTING:
        return _in_other_words(cause, workload, "its rollback or restore cannot go on", snapshot)
    if update and update.is_open and (group is None or group.phase == PROBATION):
        return _in_other_words(cause, workload, "it does not work since its update", snapshot)
    if not cause.is_rolled_back:
        return None
    reason = "its update was rolled back"
    if not (update and update.fault and cause.told):
        return _in_other_words(cause, workload, reason, snapshot)
    failure = rollback_words.failure(workload, update.fault, snapshot, quotes=False)
    return evolve(cause, reason=reason, told=evolve(failure, now=cause.told.now))


def _without_output(pod: Pod) -> Pod:
    conditions = tuple(
        evolve(each, message=_IN_PLACE_OF_OUTPUT.get(each.type, each.message))
        for each in pod.status.conditions
    )
    status = evolve(
        pod.status,
        conditions=conditions,
        init_container_statuses=tuple(map(_quiet, pod.status.init_container_statuses)),
        container_statuses=tuple(map(_quiet, pod.status.container_statuses)),
    )
    return evolve(pod, status=status)


def _quiet(container: ContainerStatus) -> ContainerStatus:
    state, last_state = _without_message(container.state), _without_message(container.last_state)
    return evolve(container, state=state, last_state=last_state)


def _without_message(state: ContainerState) -> ContainerState:
    if state.terminated:
        state = evolve(state, terminated=evolve(state.terminated, message=None))
    if state.waiting and state.waiting.reason not in _BEFORE_START:
        state = evolve(state, waiting=evolve(state.waiting, message=None))
    return state
