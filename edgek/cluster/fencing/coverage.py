"""Tracks which lease covers each pod on this node while the pod's identity changes. Pure.

A running pod's identity can change when its ordinal does (`controllers/partition/lease_slots.py`).
If the old lease were released at once, another host could run the old identity while this pod still
runs, and this pod might never get the new lease. The old lease is therefore renewed until the new
one is held. A pod with nothing running switches at once, unless it may be starting: that start is
observed before its lease ends. Two pods on this node never share a lease.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from edgek.util.classes import frozen


@frozen
class Fenced:
    """A pod that needs a lease. Keep it in the set until all its processes have ended.

    `groups` and `pids` say what to kill: cgroups of its containers (whole paths, or names such as
    "libpod-<container id>", which are known before they start) and their main processes, which
    must be given for every running container. With neither, it cannot be fenced and may not start.
    """

    uid: str
    identity: str  # "StatefulSet/namespace/name-0": what must run once in the cluster
    grace_s: float
    groups: tuple[str, ...] = ()
    pids: tuple[int, ...] = ()


class LeaseCoverage:
    """Times are CLOCK_BOOTTIME of this node, in seconds."""

    def __init__(self) -> None:
        self._by: dict[str, str] = {}  # uid -> identity
        self._starting: dict[str, float] = {}  # uid -> until when a start in progress may appear
        self._running: frozenset[str] = frozenset()

    def look(
        self, pods: Mapping[str, Fenced], deadline: Callable[[str], float | None], now: float
    ) -> None:
        """Applies changes to the pods. `deadline` returns the expiry of an identity's lease."""
        self._by = {uid: by for uid, by in self._by.items() if uid in pods}
        self._running = frozenset(uid for uid, pod in pods.items() if pod.pids)
        for uid, pod in pods.items():
            former = self._by.setdefault(uid, pod.identity)
            if former != pod.identity:
                until = self._starting.setdefault(uid, deadline(former) or now)
                lives = bool(pod.pids) or (bool(pod.groups) and now < until)
                if lives and (deadline(pod.identity) is None or not self.is_free(pod)):
                    continue
                self._by[uid] = pod.identity
            self._starting.pop(uid, None)

    def by(self, pod: Fenced) -> str:
        """The identity whose lease covers the pod."""
        return self._by.get(pod.uid, pod.identity)

    def is_free(self, pod: Fenced) -> bool:
        """Whether no other running pod on this node uses the lease of this pod's identity."""
        return not any(
            by == pod.identity and uid != pod.uid and uid in self._running
            for uid, by in self._by.items()
        )

    def identities(self) -> frozenset[str]:
        """All identities whose leases cover a pod."""
        return frozenset(self._by.values())
