"""Member (edgek.dev/v1): a host of the cluster, with its keys and its address blocks."""

from __future__ import annotations

from edgek.api.kind import Kind
from edgek.api.meta import Object
from edgek.util.classes import field, frozen


@frozen(kw_only=True)
class AddressBlocks:
    """The address ranges from which only this member allocates.

    The member that admits a new one gives it half of its own blocks, so the two sides of a
    partition never allocate the same address."""

    pods: tuple[str, ...] = ()  # Pod address blocks, such as "10.42.0.0/17".
    services: tuple[str, ...] = ()  # Blocks within the Service range, in CIDR form.
    node_ports: tuple[str, ...] = ()  # Inclusive port ranges, such as "30000-31383".


@frozen(kw_only=True)
class Gift:
    """A transfer of address blocks to a member that has run out of them.

    The sender no longer owns them, and the receiver owns them once it acknowledges the transfer."""

    id: str  # Identifies the transfer among those of its sender.
    to: str  # The name of the receiving node.
    blocks: AddressBlocks = field(factory=AddressBlocks)


@frozen(kw_only=True)
class WireGuard:
    """The WireGuard endpoint for encrypted traffic to this member's pods.

    The member writes it while encryption is configured and its kernel supports it. Peers accept it
    only with a valid signature."""

    public_key: str = ""  # The X25519 public key in base64, as wg(8) prints it.
    port: int = 0  # The UDP port at the node's address.
    signature: str = ""  # The member's Ed25519 signature of the key and port, in base64.


@frozen(kw_only=True)
class MemberSpec:
    """The identity and the address blocks of a member, which has the same name as its Node.

    The member that admits it writes the spec. After that, only the member itself writes `blocks`.
    """

    # The node's ID, 16 hexadecimal digits.
    node_id: str = field(default="", metadata={"wire": "nodeID"})
    public_key: str = ""  # The Ed25519 key that its certificates must have, in base64.
    admitted_by: str | None = None  # The node that admitted it. Unset for the first member.
    # The node that admitted it, the node that admitted that one, and so on. When the member is
    # removed, its blocks go to the first of these that is still a member.
    lineage: tuple[str, ...] = ()
    # The successor that gets the blocks if no node in lineage remains. It is set on removal.
    heir: str | None = None
    # The blocks that its successor may take. They are set on removal.
    released: AddressBlocks | None = None
    witness: bool | None = None  # If true, the member stores objects and votes, but runs no pods.
    blocks: AddressBlocks = field(factory=AddressBlocks)
    # The kinds of blocks that it has run out of: pods, services or nodePorts.
    wants: tuple[str, ...] = ()
    gifts: tuple[Gift, ...] = ()  # Its transfers to members that have run out of blocks.
    # The IDs of the transfers that it has accepted, until their senders have seen that.
    taken: tuple[str, ...] = ()
    # Its WireGuard endpoint. If unset, its pods cannot be reached over an encrypted link.
    wireguard: WireGuard | None = None


@frozen(kw_only=True)
class Member(Object):
    API_VERSION = "edgek.dev/v1"
    KIND = "Member"
    spec: MemberSpec = field(factory=MemberSpec)


KIND = Kind(
    Member,
    namespaced=False,
    allocation=(
        "spec.blocks.pods",
        "spec.blocks.services",
        "spec.blocks.nodePorts",
        "spec.wants",
        "spec.gifts",
        "spec.taken",
        "spec.wireguard",
    ),
)
