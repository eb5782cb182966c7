"""The queue of updates, each sent a bounded number of times (SWIM §4.1, as in memberlist). Pure.

A newer update about a member replaces the older one. Suspicions from different members are all
kept, because their number matters. The least-sent update goes first, and the newest wins a tie, so
old updates never starve new ones.
"""

from __future__ import annotations

from collections.abc import Iterator
from heapq import nsmallest

from attrs import define

from edgek.cluster.gossip.messages import Message, Suspect, encode

# Items; then the most often sent one goes. A thousand members all changing at once, three
# accusations each, fit; about 150 bytes an item.
QUEUE_MAX = 4096


TAKEN_MAX = 40  # looked at for one packet: the smallest message is 24 bytes, most are 100


@define
class _Item:
    subject: str
    accuser: str
    data: bytes
    order: int
    sent: int = 0


class Broadcasts:
    def __init__(self) -> None:
        self._of: dict[str, dict[str, _Item]] = {}  # subject -> accuser or "" -> item
        self._count = 0
        self._order = 0

    def __len__(self) -> int:
        return self._count

    def push(self, subject: str, message: Message) -> None:
        accuser = message.accuser if isinstance(message, Suspect) else ""
        if accuser:
            self._remove(subject, "")
        else:
            self.drop(subject)
        self._remove(subject, accuser)
        self._order += 1
        self._of.setdefault(subject, {})[accuser] = _Item(
            subject, accuser, encode(message), self._order
        )
        self._count += 1
        if self._count > QUEUE_MAX:
            worst = max(self._items(), key=lambda i: (i.sent, -i.order))
            self._remove(worst.subject, worst.accuser)

    def drop(self, subject: str) -> None:
        """Removes the queued updates about this subject."""
        self._count -= len(self._of.pop(subject, ()))

    def take(self, bytes_max: int, retransmits: int) -> list[bytes]:
        """Returns the messages for one packet. Each is dropped after `retransmits` sends."""
        if not self._count:
            return []
        chosen: list[bytes] = []
        for item in nsmallest(TAKEN_MAX, self._items(), key=lambda i: (i.sent, -i.order)):
            if len(item.data) > bytes_max:
                continue
            bytes_max -= len(item.data)
            chosen.append(item.data)
            item.sent += 1
            if item.sent >= retransmits:
                self._remove(item.subject, item.accuser)
        return chosen

    def _items(self) -> Iterator[_Item]:
        return (item for items in self._of.values() for item in items.values())

    def _remove(self, subject: str, accuser: str) -> None:
        items = self._of.get(subject, {})
        if items.pop(accuser, None) is not None:
            self._count -= 1
        if not items:
            self._of.pop(subject, None)
