"""Lifts the cordon of `edgek node reboot` after a new boot (`api/stored/reboots.py`).

The host does it itself, because the command may have ended with it. It first waits for the writes
of the others, since a person may have taken over the cordon while the host was down.
"""

from __future__ import annotations

from attrs import evolve

from edgek.api.core import Node
from edgek.api.meta import ObjectKey
from edgek.api.stored.reboots import CORDON
from edgek.cluster.cache import hosts
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.runtime.types import DONE, Controller, Notice, Result
from edgek.controllers.runtime.writes import edit, with_annotations

RECHECK_S = 1.0


def make(me: str, boot_id: str) -> Controller:
    def reconcile(snapshot: Snapshot, key: ObjectKey, now: float) -> Result:
        node = snapshot.get(Node, "", me)
        if node is None or CORDON not in node.metadata.annotations:
            return DONE
        unmarked = with_annotations(node, {CORDON: None})
        if not node.spec.unschedulable:  # A person has lifted it, so a later cordon is theirs.
            return Result(edit(node, unmarked, expected=True))
        if boot_id in ("", node.metadata.annotations[CORDON]):
            return DONE
        if hosts.may_lack_news(snapshot) or snapshot.presence.unknown:
            return Result(requeue_after_s=RECHECK_S)
        lifted = evolve(unmarked, spec=evolve(node.spec, unschedulable=None))
        notice = Notice(node, "Normal", "Rebooted", "It has rebooted, so its cordon is lifted")
        return Result(edit(node, lifted, expected=True), (notice,))

    def keys(node: Node, _: Snapshot) -> tuple[ObjectKey, ...]:
        return (node.key,) if node.key.name == me and CORDON in node.metadata.annotations else ()

    return Controller("reboot-cordon", reconcile, {Node: keys}, local=True)
