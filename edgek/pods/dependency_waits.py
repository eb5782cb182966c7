"""Remembers since when a pod's containers have waited for others, to resume or to stop.

`options/gate.py` and `options/stop_order.py` decide whom they wait for. Each wait here has a limit.

A new container waits for its dependencies, and one that has crashed does not. After a reboot or a
restore, a service with `restart` waits for at most five minutes, and not for one that is stopped,
unhealthy, crashing or on an absent host. Without `restart`, or with "no", it waits as a new one
does.
"""

from __future__ import annotations

from collections.abc import Callable
from math import inf

from edgek.api.pod import Pod
from edgek.api.podspec.options import DEPENDS_ON
from edgek.cluster.cache.snapshot import Snapshot
from edgek.pods.state import PodState

RESUME_WAIT_S = 300.0  # After this long, a container that has run before starts without its peers.


class StartWaits:
    """Delays the containers that resume after a reboot or a hold, until their dependencies run."""

    def __init__(self, state: PodState) -> None:
        self._state = state
        self._resumed: set[str] = set()  # Their restarts after a crash do not wait.
        self._since = inf
        self.awaited: dict[str, str] = {}  # what each delayed container waits for

    def update(self, snapshot: Snapshot, now: float, *, is_held: bool) -> float:
        """Set `awaited`, and return when to call this again at the latest."""
        pod = self._state.pod
        self.awaited = {}
        if is_held or DEPENDS_ON not in pod.metadata.annotations:
            self._resumed.clear()
            self._since = inf
            return inf
        from edgek.pods.options import gate

        names = {container.name for container in pod.spec.containers}
        self._resumed.update(filter(self._state.running, names))
        self._since = min(self._since, now)
        limit = self._since + RESUME_WAIT_S
        if now < limit:
            self.awaited = gate.still_starting(pod, names - self._resumed, snapshot)
        return limit if self.awaited else inf


class StopWaits:
    """Delays the stop of each container until those that depend on it have ended."""

    def __init__(self, state: PodState, is_held: Callable[[Pod], bool]) -> None:
        """`is_held` tells whether this node is stopping another pod without deleting it."""
        self._state = state
        self._is_held = is_held
        self._since: dict[str, float] = {}  # by container id, when its wait began
        self.latest = inf  # No container waits beyond this time.
        # By container id, when its stop began after a wait, or begins at the latest.
        self.due: dict[str, float] = {}
        self.is_waiting = False

    def _longest_waits_s(self, snapshot: Snapshot) -> dict[str, float]:
        """Return how long each container that has to wait may have to, by name."""
        pod = self._state.pod
        peers = snapshot.list(Pod, pod.key.namespace)
        if not any(DEPENDS_ON in peer.metadata.annotations for peer in peers):
            return {}
        from edgek.pods.options import stop_order

        return stop_order.longest_waits_s(pod, snapshot, self._is_held)

    def update(self, snapshot: Snapshot, now: float, *, may_wait: bool) -> None:
        """Set `due` and `is_waiting` for a pod that has to stop."""
        state = self._state
        waits_s = self._longest_waits_s(snapshot) if may_wait else {}
        for container in state.observed.containers:
            if container.id not in state.running_ids() or container.id in state.stopping:
                continue
            if container.name in waits_s:
                began = self._since.setdefault(container.id, now)
                due = max(self.due.get(container.id, now), began + waits_s[container.name])
                self.due[container.id] = min(due, max(now, self.latest))
            elif container.id in self.due:
                self.due[container.id] = min(self.due[container.id], now)
        self.is_waiting = any(due > now for due in self.due.values())

    def reset(self) -> None:
        """Forget the waits, because the pod need not stop."""
        self.due.clear()
        self._since.clear()
        self.is_waiting = False
