"""Builds the Events about hosts: their absence, start, shortages and clock.

The functions are pure.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

from edgek.api import event_facts as ef
from edgek.api.kinds.node import DISKS_HAVE_ROOM, Node
from edgek.api.meta import Condition, get_condition
from edgek.cluster.cache.node_liveness import Away, NodeLiveness
from edgek.controllers.runtime.types import Notice

STEP_MIN_S = 2.0  # A smaller step of the clock is an ordinary correction.

_GONE = {
    ef.SILENT: ("Warning", "The host went silent"),
    ef.SHUT_DOWN: ("Normal", "The host shut down"),
    ef.PART_TIME: ("Normal", "The part-time host went silent"),
}


def cause_of_absence(node: Node, away: Away) -> str:
    if away.left:
        return ef.SHUT_DOWN
    return ef.PART_TIME if node.is_part_time() else ef.SILENT


def boot_id_of(node: Node) -> str:
    return node.status.node_info.boot_id if node.status.node_info else ""


def gone_or_back(node: Node, before: NodeLiveness, now: NodeLiveness) -> Notice | None:
    """Report that another host has become unreachable or reachable, if it has."""
    name = node.metadata.name
    away, back = now.away.get(name), now.back.get(name)
    facts = {ef.CUT_OFF: ef.TRUE} if before.cut_off or now.cut_off else {}
    if away is not None and name not in before.away:
        cause = cause_of_absence(node, away)
        type_, message = _GONE[cause]
        facts |= {ef.CAUSE: cause, ef.BOOT_ID: boot_id_of(node)}
        if away.is_unseen and not away.left:
            facts[ef.UNSEEN] = ef.TRUE
            message += ", perhaps before the reporting agent started"
        return Notice(node, type_, ef.HOST_GONE, message, facts)
    if back is not None and name in before.away:
        facts[ef.AWAY_S] = f"{back.away_s:.0f}"
        return Notice(node, "Normal", ef.HOST_BACK, "The host is reachable again", facts)
    return None


def started(node: Node, boot_id: str, *, was_clean: bool) -> Notice:
    """Report this agent's start. `node` is as the previous agent left it."""
    has_booted = bool(boot_id) and boot_id_of(node) not in ("", boot_id)
    facts = {ef.BOOT_ID: boot_id, ef.CLEAN: ef.TRUE if was_clean else ef.FALSE}
    if has_booted:
        how = "a clean shutdown" if was_clean else "a power cut or a crash"
        reason, message = ef.BOOTED, f"The host booted after {how}"
    else:
        how = "was restarted" if was_clean else "started again after a crash"
        reason, message = ef.AGENT_STARTED, f"The agent {how}"
    return Notice(node, "Normal" if was_clean else "Warning", reason, message, facts)


def clock_jumped(node: Node, step_s: float) -> Notice | None:
    if abs(step_s) < STEP_MIN_S:
        return None
    message = f"The clock was set {'forward' if step_s > 0 else 'back'} by {abs(step_s):.0f}s"
    return Notice(node, "Warning", ef.CLOCK_JUMPED, message, {ef.STEP_S: f"{step_s:.0f}"})


def _having(node: Node, type_: str, status: str) -> Condition | None:
    found = get_condition(node.status.conditions, type_)
    return found if found is not None and found.status == status else None


def _lack_of_disk(node: Node) -> Condition | None:
    return _having(node, DISKS_HAVE_ROOM, "False") or _having(node, "DiskPressure", "True")


def _lack_of_memory(node: Node) -> Condition | None:
    return _having(node, "MemoryPressure", "True")


_SHORTAGES: tuple[tuple[Callable[[Node], Condition | None], str, str, str], ...] = (
    (_lack_of_disk, ef.DISK_FULL, ef.DISK_HAS_ROOM, "The disks have room again"),
    (_lack_of_memory, ef.MEMORY_SHORT, ef.MEMORY_IS_LEFT, "Enough memory is available again"),
)


def shortages(node: Node, prev: Node) -> Iterator[Notice]:
    """Report each shortage of this host that has begun, worsened or ended."""
    for lack_of, begun, ended, relief in _SHORTAGES:
        lack, before = lack_of(node), lack_of(prev)
        if lack is not None and (before is None or _is_worse(lack, before)):
            yield Notice(node, "Warning", begun, lack.message or lack.type)
        elif lack is None and before is not None:
            yield Notice(node, "Normal", ended, relief)


def _is_worse(lack: Condition, before: Condition) -> bool:
    """Return whether a disk is full now, where one was only nearly full."""
    return lack.type == DISKS_HAVE_ROOM != before.type
