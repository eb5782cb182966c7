"""Reports a move when a pod that replaces one of another host has become ready on this host.

A replacement names the old pod if that is lost or still runs. Otherwise it is the next pod of that
name, or of that ReplicaSet, after the old one has ended. Pods of Jobs and DaemonSets never move.
"""

from __future__ import annotations

from typing import NamedTuple

from edgek.api import event_facts as ef
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.node import Node
from edgek.api.pod import Pod
from edgek.api.workload import MOVED_FROM, REPLACES
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.runtime.types import Notice
from edgek.status.changes.hosts import cause_of_absence

REMEMBERED_MAX = 256  # pods that have left, and likewise replacements; the oldest is dropped
REPLACED_WITHIN_S = 60.0  # A later pod is a new one, and replaces none.

_WHY = {
    ef.SILENT: "which went silent",
    ef.SHUT_DOWN: "which shut down",
    ef.PART_TIME: "which went silent",
    ef.DRAIN: "which is cordoned",
    ef.REBALANCE: "to spread the pods",
    ef.EVICTION: "which evicted it",
    ef.REPLACED: "where it had ended",
}


class _Origin(NamedTuple):
    pod: str
    host: str
    cause: str
    place: str  # what the old pod and its replacement have in common
    at: float  # monotonic


class Moves:
    def __init__(self, me: str, snapshot: Snapshot) -> None:
        self._me, self._snapshot = me, snapshot
        self._left: dict[str, _Origin] = {}  # by the old pod's uid
        self._coming: dict[str, _Origin] = {}  # by the replacement's uid

    def observe(self, pod: Pod, prev: Pod | None, now: float, *, gone: bool) -> Notice | None:
        """`prev` is None for a new pod and for one that is `gone`. `now` is monotonic."""
        uid, owner = pod.metadata.uid or "", pod.metadata.controller_ref()
        if owner is not None and owner.kind in ("Job", "DaemonSet"):
            return None
        if prev is not None and prev.metadata.uid != uid:
            self._leave(prev, now)
            prev = None
        if gone or not podstate.is_active(pod):
            self._coming.pop(uid, None)
            was_active = podstate.is_active(prev or pod)
            if was_active or (gone and uid in self._left):
                self._leave(pod, now)
            return None
        if prev is None and (origin := self._origin_of(pod, now)):
            _remember(self._coming, uid, origin._replace(at=now))
        if uid not in self._coming or not pod.spec.node_name:
            return None
        if pod.spec.node_name != self._me or self._coming[uid].host == self._me:
            del self._coming[uid]
        elif podstate.is_ready(pod):
            return self._moved(pod, self._coming.pop(uid), now)
        return None

    def _leave(self, pod: Pod, now: float) -> None:
        uid = pod.metadata.uid or ""
        if uid in self._left:
            self._left[uid] = self._left[uid]._replace(at=now)
        elif pod.spec.node_name and uid not in map(_replaced_uid, self._siblings(pod)):
            cause = ef.EVICTION if podstate.is_evicted(pod) else ef.REPLACED
            _remember(self._left, uid, self._origin(pod, cause, now))

    def _origin_of(self, pod: Pod, now: float) -> _Origin | None:
        if uid := _replaced_uid(pod):
            old = next((p for p in self._siblings(pod) if p.metadata.uid == uid), None)
            cause = ef.REBALANCE if MOVED_FROM in pod.metadata.annotations else ef.REPLACED
            return self._origin(old, cause, now) if old else self._left.pop(uid, None)
        place = _place(pod)
        for uid, origin in self._left.items():
            if origin.place == place and now - origin.at <= REPLACED_WITHIN_S:
                return self._left.pop(uid)
        return None

    def _origin(self, old: Pod, otherwise: str, now: float) -> _Origin:
        """The state of the old pod's host is the cause if it explains the move."""
        host, cause = old.spec.node_name or "", otherwise
        node = self._snapshot.get(Node, "", host)
        if node is not None and (away := self._snapshot.presence.away.get(host)):
            cause = cause_of_absence(node, away)
        elif node is not None and node.spec.unschedulable:
            cause = ef.DRAIN
        return _Origin(old.key.name, host, cause, _place(old), now)

    def _siblings(self, pod: Pod) -> tuple[Pod, ...]:
        owner = pod.metadata.controller_ref()
        return tuple(self._snapshot.owned(Pod, owner.uid)) if owner is not None else ()

    def _moved(self, pod: Pod, origin: _Origin, now: float) -> Notice:
        after_s = f"{now - origin.at:.0f}"
        facts = {
            ef.FROM_HOST: origin.host,
            ef.TO_HOST: self._me,
            ef.OLD_POD: origin.pod,
            ef.CAUSE: origin.cause,
            ef.READY_AFTER_S: after_s,
        }
        message = (
            f"Moved to {self._me} from {origin.host}, {_WHY[origin.cause]}. "
            f"It was ready after {after_s}s"
        )
        return Notice(pod, "Normal", ef.MOVED, message, facts)


def _replaced_uid(pod: Pod) -> str:
    marks = pod.metadata.annotations
    return marks.get(MOVED_FROM) or marks.get(REPLACES) or ""


def _place(pod: Pod) -> str:
    owner = pod.metadata.controller_ref()
    return str(pod.key) if owner is None or owner.kind == "StatefulSet" else owner.uid


def _remember(origins: dict[str, _Origin], uid: str, origin: _Origin) -> None:
    origins[uid] = origin
    if len(origins) > REMEMBERED_MAX:
        del origins[next(iter(origins))]
