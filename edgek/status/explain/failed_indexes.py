"""Which of a Job's indexes have failed, grouped by their causes. Pure. Sets are bit masks."""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator
from itertools import islice

from edgek.api import indexset
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.job import Job
from edgek.api.pod import ContainerStateTerminated, Pod
from edgek.api.remedies.advice import command
from edgek.api.remedies.steps import Command
from edgek.controllers.jobs import ending, interruptions, retries
from edgek.controllers.jobs.pods import slot_of
from edgek.controllers.jobs.records import JobRecord
from edgek.controllers.start_errors import MESSAGE_CHARS_MAX
from edgek.util.classes import frozen
from edgek.util.humanize import abridged, first_few

GROUPS_SHOWN = 6
RANGES_SHOWN = 8
ARGUMENTS_SHOWN = 5  # A larger group is listed without its arguments.
ARGUMENTS_CHARS_MAX = 120


@frozen
class FailedGroup:
    cause: str  # It follows the indexes in a sentence.
    indexes: int
    example: Pod | None  # the last pod of the first index


def groups_of(job: Job, pods: Iterable[Pod]) -> list[FailedGroup]:
    """Return the groups, the largest first. An index that only ended with its Job is in none."""
    given_up = retries.failed(job)
    if not given_up:
        return []
    record, last_pods = JobRecord.of(job), _last_failed(pods)
    masks, examples = dict[str, int](), dict[str, Pod | None]()
    abandoned = set(indexset.members(record.abandoned))
    for index in indexset.members(given_up):
        pod = last_pods.get(index)
        if index in abandoned or (pod and _has_failed_itself(pod, record)):
            cause = _cause(pod) if pod else "failed, and left no pod"
            masks[cause] = masks.get(cause, 0) | 1 << index
            examples.setdefault(cause, pod)
    groups = (FailedGroup(cause, mask, examples[cause]) for cause, mask in masks.items())
    return sorted(groups, key=lambda group: -group.indexes.bit_count())


def _has_failed_itself(pod: Pod, record: JobRecord) -> bool:
    """A Job's record also counts the pods that the Job has ended, but no excused one."""
    is_counted = slot_of(pod) in record.failures and not ending.was_ended(pod)
    return is_counted or bool(podstate.restarts(pod))


def _last_failed(pods: Iterable[Pod]) -> dict[int, Pod]:
    """Return the pod that says most about each index's failure."""
    failed = (pod for pod in pods if pod.status.phase == podstate.FAILED)
    admitted = (pod for pod in failed if not interruptions.was_rejected(pod))
    return {slot_of(pod): pod for pod in sorted(admitted, key=telling_order)}


def last_try(job: Job, pods: Iterable[Pod], slots: Container[int]) -> str:
    """Say how the latest pod of these slots has failed."""
    own = (pod for slot, pod in _last_failed(pods).items() if slot in slots)
    if (pod := max(own, key=telling_order, default=None)) is None:
        return ""
    which = f" of index {slot_of(pod)}" if job.spec.is_indexed else ""
    return f"the last try{which} {_cause(pod)}: {start_error(pod) or logs_command(pod)}"


def telling_order(pod: Pod) -> tuple[bool, float]:
    """A pod that has failed by itself says more than one that its Job has ended."""
    return not ending.was_ended(pod), podstate.ended_at(pod)


def _cause(pod: Pod) -> str:
    was_ended = ending.was_ended(pod)
    if pod.status.reason == "DeadlineExceeded" and not was_ended:
        return "ran longer than the pod's activeDeadlineSeconds"
    if podstate.is_evicted(pod):
        return "ended in an eviction"
    first = _first_exit(pod)
    return _of_exit(first) if first else "failed"


def start_error(pod: Pod) -> str:
    """Return the runtime's error if the pod failed because it could not start. No log has that."""
    end = _first_exit(pod)
    if end is None or end.reason != "StartError":
        return ""
    return abridged(" ".join((end.message or "no reason given").split()), MESSAGE_CHARS_MAX)


def _first_exit(pod: Pod) -> ContainerStateTerminated | None:
    was_ended, statuses = ending.was_ended(pod), podstate.container_statuses(pod)
    states = (status.last_state if was_ended else status.state for status in statuses)
    ends = [state.terminated for state in states if state.terminated and state.terminated.exit_code]
    # The others may have been stopped because of the first.
    return min(ends, key=lambda end: (end.finished_at is None, end.finished_at), default=None)


def _of_exit(end: ContainerStateTerminated) -> str:
    if end.reason == "OOMKilled":
        return "ran out of memory"
    if end.reason == podstate.CUT_OFF:
        return "ended when a host was cut off"
    if end.reason == "StartError":
        return "could not start"
    return f"exited with code {end.exit_code}"


def logs_command(pod: Pod) -> Command:
    """Return the command that shows the log of a pod's failure."""
    is_restarted = ending.was_ended(pod) and podstate.restarts(pod)
    return command("logs", pod.key, *(["--previous"] if is_restarted else []))


def named(indexes: int) -> str:
    """Return a text such as "7, 13, 20-22 and 40 more"."""
    shown = indexset.to_text(indexes).split(",")[:RANGES_SHOWN]
    left = indexes.bit_count() - indexset.parse(",".join(shown)).bit_count()
    return first_few(shown, len(shown) + left)


def lines(job: Job, groups: list[FailedGroup]) -> Iterator[str]:
    for group in groups[:GROUPS_SHOWN]:
        count = group.indexes.bit_count()
        line = f"{'index' if count == 1 else 'indexes'} {named(group.indexes)} {group.cause}"
        pod = group.example
        yield f"{line}: {start_error(pod) or logs_command(pod)}" if pod else line
        if job.spec.each and count <= ARGUMENTS_SHOWN:
            for index in indexset.members(group.indexes):
                yield f"  {index}: {abridged(job.spec.each[index], ARGUMENTS_CHARS_MAX)}"
    if others := sum(group.indexes for group in islice(groups, GROUPS_SHOWN, None)):
        yield f"with other causes: {named(others)}"
