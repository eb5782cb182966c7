"""The contract between the dataplane and whatever holds its table (the kernel, or a fake)."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Protocol

from edgek.network.nftables.balancing import chain_id_of, count_chain
from edgek.network.nftables.expressions import Program
from edgek.network.nftables.render import Changes
from edgek.util.classes import frozen


@frozen
class Installed:
    """The table as installed. `rules` maps a chain to its rules' comments, in order, and `elements`
    maps each map's name to its content."""

    marker: str
    rules: Mapping[str, tuple[str, ...]]
    elements: Mapping[str, Mapping[bytes, bytes]]

    def counts(self) -> frozenset[int]:
        """Return the ids of the installed balancing chains."""
        ids = (chain_id_of(name) for name in self.rules)
        return frozenset(w for w in ids if w is not None)

    def runs(self, program: Program) -> bool:
        """Whether exactly this program stands: nobody added, changed or removed a rule or map."""
        if self.marker != program.marker or set(self.elements) != {m.name for m in program.maps}:
            return False
        chains = (*program.chains, *(count_chain(k, program.prefix) for k in self.counts()))
        return self.rules == {c.name: tuple(r.why for r in c.rules) for c in chains}


class Table(Protocol):
    """Each call is one transaction: all of it or nothing. None is for two threads at once."""

    def read(self) -> Installed | None:
        """What stands now; None when there is no table. Raises NetworkUnavailable."""
        ...

    def install(
        self,
        program: Program,
        counts: Iterable[int],
        elements: Iterable[tuple[str, bytes, bytes]],
    ) -> None:
        """Replaces whatever stands by this, in one transaction. `elements` are (map, key, data)
        and hold the counts' own. Raises NetworkUnavailable, and then nothing changed."""
        ...

    def learned(self) -> Mapping[bytes, bytes]:
        """What the kernel has put into `affinity`, without what has timed out."""
        ...

    def unlearn(self, keys: Iterable[bytes]) -> None:
        """Deletes these of `affinity`. Raises Drifted when one has timed out meanwhile; then
        nothing changed."""
        ...

    def change(self, program: Program, wanted: Changes, new_counts: Iterable[int]) -> None:
        """Applies the changes and adds chains (and `counts` elements) for `new_counts`. `program`:
        the one that stands. Raises Drifted when the table is not what the caller believed; then
        nothing changed."""
        ...
