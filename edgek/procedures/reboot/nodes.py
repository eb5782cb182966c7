"""Reads a host's boot from its Node, and writes the records of `api/stored/reboots.py`."""

from __future__ import annotations

import time
from typing import NamedTuple

from edgek.api.document import Doc
from edgek.api.stored import reboots
from edgek.client import kinds
from edgek.client.http import Client
from edgek.client.watching import across_restart
from edgek.cluster.cache.node_liveness import BACK_REASON, UNKNOWN_REASON


class Boot(NamedTuple):
    """What a Node says about its host's boot."""

    id: str
    is_ready: bool  # It is ready, and has had time to report on its pods.
    is_cordoned: bool
    cordoned_boot: str  # "" unless the cordon is that of a reboot
    order: reboots.Order | None

    @property
    def has_rebooted(self) -> bool:
        return self.order is not None and self.order.boot_id != self.id


def read(client: Client, name: str) -> Boot:
    node = across_restart(lambda: client.get(_path(name)))
    status = node.get("status") or {}
    ready: Doc = next((c for c in status.get("conditions") or () if c["type"] == "Ready"), {})
    is_current = ready.get("reason") not in (BACK_REASON, UNKNOWN_REASON)
    return Boot(
        id=(status.get("nodeInfo") or {}).get("bootID", ""),
        is_ready=ready.get("status") == "True" and is_current,
        is_cordoned=bool((node.get("spec") or {}).get("unschedulable")),
        cordoned_boot=reboots.cordoned_boot(node),
        order=reboots.recent_order(node, time.time()),
    )


def cordon(client: Client, name: str) -> None:
    """Cordon the node until its next boot, unless a person has cordoned it."""
    boot = read(client, name)
    if boot.cordoned_boot or not boot.is_cordoned:
        _patch(client, name, reboots.cordon_patch(is_on=True, until_after_boot=boot.id))


def uncordon(client: Client, name: str) -> None:
    """Lift the cordon, unless it is a person's."""
    if read(client, name).cordoned_boot:
        _patch(client, name, reboots.cordon_patch(is_on=False))


def set_order(client: Client, name: str, order: reboots.Order | None) -> None:
    marks = {reboots.ORDERED: order.text() if order else None}
    _patch(client, name, {"metadata": {"annotations": marks}})


def _patch(client: Client, name: str, changes: Doc) -> None:
    across_restart(lambda: client.patch(_path(name), changes))


def _path(name: str) -> str:
    return kinds.find("node").path(name=name)
