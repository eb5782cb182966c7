"""Tracks one deadline per pod and reports the actions that are due. Pure.

The caller supplies times in CLOCK_BOOTTIME seconds. A pod's main processes get SIGTERM `grace`
before the deadline, and all its processes are killed KILL_AHEAD_S before it. The kill repeats with
backoff until the pod is disarmed, to catch containers that started late and processes that could
not be killed at once. A renewal returns the pod to the armed state.
"""

from __future__ import annotations

KILL_AHEAD_S = 0.2  # killing takes time: a scan of /proc is 20 ms on a Pi, an exit some more
AGAIN_S_MIN = 0.05  # after the first kill; doubling
AGAIN_S_MAX = 1.0  # not every kernel reports new processes, so the kill is repeated
PODS_MAX = 256  # over twice pods_max of an agent
AHEAD_S_MAX = 600.0  # a later deadline is a bug, because the longest lease is 300 s
GROUPS_MAX = 64  # cgroups of one pod
PIDS_MAX = 64  # main processes of one pod

ARMED, TERMED, KILLED = "armed", "termed", "killed"


class Pod:
    """One armed pod. `groups`: cgroups; `pids`: (pid, start time) of its main processes."""

    __slots__ = ("again_s", "deadline", "due", "grace", "groups", "phase", "pids", "uid")

    def __init__(
        self,
        uid: str,
        deadline: float,
        grace: float,
        groups: tuple[str, ...] = (),
        pids: tuple[tuple[int, int], ...] = (),
    ) -> None:
        self.uid = uid
        self.grace = grace
        self.groups = groups
        self.pids = pids
        self.renew(deadline)

    def renew(self, deadline: float) -> None:
        self.deadline = deadline
        self.phase = ARMED
        self.again_s = AGAIN_S_MIN
        self.due = deadline - max(self.grace, KILL_AHEAD_S)


class DeadlineRefused(Exception):
    """The request cannot be fulfilled. The message is sent back to the agent."""


class DeadlineTable:
    def __init__(self) -> None:
        self.pods: dict[str, Pod] = {}

    def arm(self, pod: Pod, now: float) -> None:
        """Arms the pod, replacing any entry with its uid. Raises DeadlineRefused."""
        _check(pod.deadline, now)
        if pod.uid not in self.pods and len(self.pods) >= PODS_MAX:
            raise DeadlineRefused(f"the limit of {PODS_MAX} armed pods is reached")
        if len(pod.groups) > GROUPS_MAX or len(pod.pids) > PIDS_MAX:
            raise DeadlineRefused(
                f"a pod has at most {GROUPS_MAX} cgroups and {PIDS_MAX} main processes"
            )
        self.pods[pod.uid] = pod

    def renew(self, uid: str, deadline: float, now: float) -> Pod:
        """Extends a deadline. Raises DeadlineRefused for an unarmed pod, as in a new fencer."""
        _check(deadline, now)
        pod = self.pods.get(uid)
        if pod is None:
            raise DeadlineRefused("not armed")
        if deadline > pod.deadline or pod.phase != ARMED:
            pod.renew(max(deadline, pod.deadline))
        return pod

    def disarm(self, uid: str) -> bool:
        return self.pods.pop(uid, None) is not None

    def next_due(self) -> float | None:
        return min((p.due for p in self.pods.values()), default=None)

    def due(self, now: float) -> list[tuple[Pod, str]]:
        """Returns the due actions as (pod, TERMED or KILLED) and records them as done."""
        found = []
        for pod in self.pods.values():
            if pod.due <= now:
                found.append((pod, _advance(pod, now)))
        return found


def _advance(pod: Pod, now: float) -> str:
    kill_at = pod.deadline - KILL_AHEAD_S
    if now < kill_at:
        pod.phase, pod.due = TERMED, kill_at
        return TERMED
    pod.phase = KILLED
    pod.due = now + pod.again_s
    pod.again_s = min(2 * pod.again_s, AGAIN_S_MAX)
    return KILLED


def _check(deadline: float, now: float) -> None:
    if not deadline <= now + AHEAD_S_MAX:  # also refuses nan
        raise DeadlineRefused(
            f"deadline {deadline} is more than {AHEAD_S_MAX:.0f} s ahead of {now:.3f}"
        )
