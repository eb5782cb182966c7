"""Pending deadlines, one per key, which can be reset or cancelled. Pure.

Cancelled and moved entries stay in the heap until they reach the top. The heap is rebuilt when most
entries are stale, so its size stays within twice the number of timers.
"""

from __future__ import annotations

import heapq

Key = tuple[str, str | int]  # ("suspect", node id), ("probe", seq), ("tick", "")

_STALE_MIN = 64  # rebuilding a smaller heap saves nothing


class Timers:
    def __init__(self) -> None:
        self._at: dict[Key, float] = {}
        self._heap: list[tuple[float, int, Key]] = []
        self._order = 0  # keeps equal instants in the order they were set

    def __contains__(self, key: Key) -> bool:
        return key in self._at

    def __len__(self) -> int:
        return len(self._at)

    def set(self, key: Key, at_s: float) -> None:
        self._at[key] = at_s
        self._order += 1
        heapq.heappush(self._heap, (at_s, self._order, key))
        if len(self._heap) > _STALE_MIN and len(self._heap) > 2 * len(self._at):
            self._heap = sorted(e for e in self._heap if self._at.get(e[2]) == e[0])

    def cancel(self, key: Key) -> None:
        self._at.pop(key, None)

    def at(self, key: Key) -> float | None:
        return self._at.get(key)

    def next(self) -> float | None:
        """When the earliest is due."""
        while self._heap and self._at.get(self._heap[0][2]) != self._heap[0][0]:
            heapq.heappop(self._heap)
        return self._heap[0][0] if self._heap else None

    def pop(self, now: float) -> Key | None:
        """The earliest that is due by now, removed."""
        at = self.next()
        if at is None or at > now:
            return None
        _, _, key = heapq.heappop(self._heap)
        del self._at[key]
        return key

    def pending(self) -> tuple[Key, ...]:
        return tuple(self._at)
