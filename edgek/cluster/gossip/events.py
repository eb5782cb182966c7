"""The membership events that `Swim.next_event` returns. Pure."""

from __future__ import annotations

from edgek.cluster.gossip.messages import Address
from edgek.util.classes import frozen


@frozen
class Changed:
    """A member's state or announcement changed. With `live`, the set of live names did too."""

    live: bool


@frozen
class NameClash:
    """Two live nodes have the same name. The older keeps it, and the other is in no view.

    `mine` means that this node must be renamed.
    """

    name: str
    kept: str  # node id
    refused: str  # node id
    address: str  # of the refused one
    mine: bool

    def __str__(self) -> str:
        return (
            f'node name "{self.name}" is taken: {self.kept} keeps it, '
            f"{self.refused} at {self.address or 'an unknown address'} is refused"
        )


@frozen
class NameClashEnded:
    """A reported name conflict has ended: one of the two nodes left, died or was renamed."""

    name: str
    kept: str  # node id
    refused: str  # node id
    mine: bool

    def __str__(self) -> str:
        return f'node name "{self.name}" is no longer used by both {self.kept} and {self.refused}'


@frozen
class Clone:
    """Two live processes have one node id: a state directory was copied.

    `mine` means that the id is this node's own. `yields` means that this process stops gossiping,
    so its view no longer changes and must not be used."""

    name: str
    node_id: str
    addresses: tuple[str, ...]
    mine: bool
    yields: bool

    def __str__(self) -> str:
        places = " and ".join(self.addresses) or "unknown addresses"
        return (
            f'node "{self.name}" ({self.node_id}) runs twice, at {places}: a copied state directory'
        )


@frozen
class Exchanged:
    """A requested full state exchange has ended. `error` is empty on success."""

    address: Address
    error: str


Event = Changed | NameClash | NameClashEnded | Clone | Exchanged
