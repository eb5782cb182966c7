"""What a pod waits for until it has its LAN address."""

from __future__ import annotations


def waits(rig):
    waiting = [c.state.waiting for c in rig.status("web").container_statuses]
    return waiting and waiting[0] and waiting[0].reason
