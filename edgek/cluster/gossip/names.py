"""Indexes members by name and tracks name conflicts. Pure.

`Roster` reports membership changes to the index and emits the results. If two live members have the
same name, the older one keeps it (see `Age`). A conflict is reported once when it starts, and once
when one of the two leaves, dies or is renamed. A reinstalled host conflicts with its previous
identity until every member has learned of that identity's removal.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

from edgek.cluster.gossip.events import NameClash, NameClashEnded
from edgek.util.classes import Factory, define

CLASHES_MAX = 256  # reported conflicts; beyond this, the end of the oldest is not reported

Age = Callable[[str], tuple[float, str]]  # node id -> sorts the elder first


@define(eq=False, repr=False, slots=False)
class Names:
    """`me`: our own node id. `is_live`, `age` and `address` answer for any node id added."""

    _me: str
    _is_live: Callable[[str], bool]
    _age: Age
    _address: Callable[[str], str]
    _ids: dict[str, set[str]] = Factory(dict)  # name -> ids, live or not
    _reported: dict[tuple[str, str], str] = Factory(dict)  # (kept, refused) -> name

    def add(self, name: str, node_id: str) -> None:
        self._ids.setdefault(name, set()).add(node_id)

    def drop(self, name: str, node_id: str) -> None:
        ids = self._ids.get(name, set())
        ids.discard(node_id)
        if not ids:
            self._ids.pop(name, None)

    def names(self) -> Iterator[str]:
        return iter(self._ids)

    def holder(self, name: str) -> str:
        """The node id that owns the name. Live members come first, then older ones."""
        ids = self._ids[name]
        if len(ids) == 1:
            return next(iter(ids))
        return min(ids, key=lambda i: (not self._is_live(i), self._age(i)))

    def look(self, name: str) -> list[NameClash | NameClashEnded]:
        """Returns the conflicts over this name that started or ended since the last call."""
        live = sorted((i for i in self._ids.get(name, ()) if self._is_live(i)), key=self._age)
        now = {(live[0], refused) for refused in live[1:]}
        over = [pair for pair, n in self._reported.items() if n == name and pair not in now]
        fresh = [pair for pair in sorted(now) if pair not in self._reported]
        for pair in over:
            del self._reported[pair]
        for pair in fresh:
            self._reported[pair] = name
        while len(self._reported) > CLASHES_MAX:
            del self._reported[next(iter(self._reported))]
        ended = [NameClashEnded(name, *pair, mine=pair[1] == self._me) for pair in over]
        begun = [
            NameClash(name, *pair, self._address(pair[1]), mine=pair[1] == self._me)
            for pair in fresh
        ]
        return [*ended, *begun]
