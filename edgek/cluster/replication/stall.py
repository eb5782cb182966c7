"""Detects that this node replicates with no peer although peers are alive. This module is pure.

Gossip may reach a host that replication cannot, for example if a firewall allows UDP but not TCP,
or if a certificate is not trusted. Such a node is "adrift": its statuses are stale, no other node
reconciles the objects it owns, and it never learns of work assigned to it. It announces this
through gossip, and both sides then treat each other as unreachable, as in a network partition.
"""

from __future__ import annotations

# This exceeds the time that either side needs to reopen a stream, at any back-off. A larger value
# delays the takeover of the objects that a stalled host owns.
STALL_S = 30.0


class StallDetector:
    def __init__(self) -> None:
        self.stalled = False
        self._since: float | None = None  # since when there are live peers but no stream

    def look(self, *, linked: bool, expected: bool, now: float, alone: bool = False) -> bool:
        """Whether replication has stalled. `linked`: a stream is open. `expected`: a peer is alive
        and not restarting. `alone`: no peer answers gossip either, so no stall begins."""
        if linked or not expected:
            self._since, self.stalled = None, False
        elif self._since is None or alone:
            self._since = now
        elif now >= self._since + STALL_S:  # the same sum as in `due`, or rounding could loop
            self.stalled = True
        return self.stalled

    def due(self) -> float | None:
        """When to call `look` again if nothing changes."""
        return None if self._since is None or self.stalled else self._since + STALL_S
