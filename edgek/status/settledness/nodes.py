"""Records hosts that come and go, and nodes whose readiness flaps."""

from __future__ import annotations

from edgek.api.cluster import Member
from edgek.api.core import Node
from edgek.api.machinery import times
from edgek.api.meta import ObjectKey, get_condition
from edgek.cluster.cache import part_time, port_reports
from edgek.cluster.cache.snapshot import Snapshot

WINDOW_S = 1800.0
# A new member is listed before its agent answers, and that agent is then busy catching up.
JOIN_S = 60.0


class Absences:
    """Counts each absence when it ends, because only then is it known whose it was. A node that is
    cut off sees all others as away, but it counts the absence as its own, as the others do.
    An absence that begins while either of the two hosts is joining does not count, nor does a
    stall that membership expected, nor one that part-time hosts cause. If probes have found the
    cause of a host's absences, its verdict tells that instead."""

    def __init__(self, me: str, snapshot: Snapshot) -> None:
        self._me, self._snapshot = me, snapshot
        self._before = snapshot.presence
        self._excused: set[str] = set()  # away while this node was cut off

    def look(self, now: float) -> None:
        before, presence = self._before, self._snapshot.presence
        self._before = presence
        if presence.cut_off is not None or before.cut_off is not None:
            self._excused |= presence.away.keys() | before.away.keys()
        returned = before.away.keys() - presence.away.keys() - self._excused
        self._excused &= presence.away.keys()
        joining = {n for n, a in before.away.items() if self._is_joining(a.since, n, self._me)}
        returned -= joining
        marked = part_time.hosts(self._snapshot)
        if before.cut_off is not None and presence.cut_off is None:
            is_expected = bool(before.away) and before.away.keys() <= joining | marked
            excused = is_expected or (before.stalls and not before.away)
            if not excused and not self._is_joining(before.cut_off.since, self._me):
                returned.add(self._me)
        for name in returned - marked:
            key = ObjectKey(Node.KIND, "", name)
            if any(report.is_confirmed for report in port_reports.about(name, self._snapshot)):
                self._snapshot.history.forget(key, "away")
                continue
            series = self._snapshot.history.series(key, "away", "NodeFlapping", WINDOW_S)
            series.what = "the host comes and goes: it lost contact with the cluster"
            series.remedy = (
                f"check its power and network; `edgek drain {name}` keeps pods off it. If its link "
                'stalls for over 10 s, set gossip_preset = "wan" in every host\'s agent.toml'
            )
            series.add(now)

    def _is_joining(self, at: float, *names: str) -> bool:
        members = filter(None, (self._snapshot.get(Member, "", name) for name in names))
        admitted = filter(None, (member.metadata.creation_timestamp for member in members))
        return any(abs(at - times.to_epoch(time)) < JOIN_S for time in admitted)


def record(node: Node, prev: Node, snapshot: Snapshot, at: float) -> None:
    was, ready = (get_condition(n.status.conditions, "Ready") for n in (prev, node))
    if was is None or ready is None or (was.status, ready.status) != ("True", "False"):
        return
    series = snapshot.history.series(node.key, "ready", "NodeFlapping", WINDOW_S)
    series.what = f"readiness is flapping (last because of {ready.reason}): it became unready"
    series.remedy = "run `edgek doctor` on that host, and read its agent's log"
    series.add(at)
