"""Limits the bandwidth of transfers between hosts.

pacer = pacing.of_node(config).limited(bytes_per_s)
while data := await source.receive_some():
    await pacer.pace(len(data))
    await target.send_all(data)
"""

from __future__ import annotations

import math

import trio

from edgek.config import Config
from edgek.network.bandwidth import bandwidth

BURST_S = 0.1  # unused time that may be made up for, so that late wake-ups cost no bandwidth

_of_node = trio.lowlevel.RunVar[dict[str, "Pacer"]]("pacers")


class Pacer:
    """Admits `bytes_per_s` (0 is unlimited) to all its callers together, in order of arrival."""

    def __init__(self, bytes_per_s: int = 0, parent: Pacer | None = None) -> None:
        self._bytes_per_s = bytes_per_s
        self._parent = parent
        self._busy_until = -math.inf

    def limited(self, bytes_per_s: int) -> Pacer:
        """A pacer for one transfer, with its own limit in addition to this one."""
        return Pacer(bytes_per_s, self)

    async def pace(self, size: int) -> None:
        """Wait until `size` more bytes may pass. Other tasks get to run even without a limit."""
        if self._bytes_per_s:
            start = max(self._busy_until, trio.current_time() - BURST_S)
            self._busy_until = start + size / self._bytes_per_s
            await trio.sleep_until(self._busy_until)
        if self._parent:
            await self._parent.pace(size)
        else:
            await trio.lowlevel.checkpoint()


def of_node(config: Config) -> Pacer:
    """The pacer that all transfers of the node share, in both directions."""
    pacers = _of_node.get({})
    _of_node.set(pacers)
    return pacers.setdefault(config.node_name, Pacer(bandwidth(config.transfer_bandwidth)))
