"""Defines the dataplane's maps and the expressions that its rules consist of, as plain data.

`encoder` encodes them for the kernel, and `tests.fakes.nftables` interprets them. There are
sixteen 32-bit registers. Addresses and ports are big-endian; counts and slots are host-endian, as
`numgen` produces them. `headers` explains how IPv6 shares the maps with IPv4.
"""

from __future__ import annotations

from ipaddress import IPv4Network

from edgek.util.classes import field, frozen

TABLE, MULTICAST_TABLE = "edgek", "edgek-multicast"
INET, IPV4, IPV6 = 1, 2, 10  # NFPROTO_*: both families, or one
NODE_PORT_ADDRESS = b"\0\0\0\0"  # the address under which NodePorts stand in `services`
RELAY_ADDRESS = b"\0\0\0\1"  # likewise, for the ports whose IPv6 clients go to `ipv6_relay`
ICMP, TCP, UDP, ICMP6 = 1, 6, 17, 58

# nftables' numbers of data types: only for people who read `nft list ruleset`
IPV4_ADDR, IPV6_ADDR, INET_PROTO, INET_SERVICE, MARK, VERDICT = 7, 8, 12, 13, 19, 1


@frozen
class Map:
    """A hash map, or a set when `data` is empty. Each key and data part takes whole registers.

    With `ranges` a key is two, the first and the last of a range in each part, and no two may
    overlap; the numbers are the parts' true lengths in bytes."""

    name: str
    key: tuple[int, ...]  # data types
    data: tuple[int, ...] = ()
    ranges: tuple[int, ...] = ()
    learned: int = 0  # the kernel adds the elements itself, up to this many, and forgets them

    @property
    def verdicts(self) -> bool:
        return self.data == (VERDICT,)

    @property
    def key_bytes(self) -> int:
        return sum(16 if part == IPV6_ADDR else 4 for part in self.key)

    @property
    def data_bytes(self) -> int:
        return 0 if self.verdicts else 4 * len(self.data)


SERVICES = Map("services", (IPV4_ADDR, INET_PROTO, INET_SERVICE), (MARK, MARK))
ENDPOINTS = Map("endpoints", (IPV4_ADDR, INET_PROTO, INET_SERVICE, MARK), (IPV4_ADDR, INET_SERVICE))
COUNTS = Map("counts", (MARK,), (VERDICT,))
HAIRPINS = Map("hairpins", (IPV4_ADDR, IPV4_ADDR), (IPV4_ADDR,))
REFUSED = Map("refused", (IPV4_ADDR, INET_PROTO, INET_SERVICE))
IPV4_PORTS = Map("ipv4-ports", REFUSED.key)  # NodePorts that are not for IPv6
EXTERNALS = Map("externals", (IPV4_ADDR,))
EXTERNALS6 = Map("externals-ipv6", (IPV6_ADDR,))
# IPv6 address outside -> what it is in all other maps. The first word of the data is for nobody,
# as wherever what was found is looked for next: see `rules._count_of_service`.
SURROGATES = Map("stand-ins", (IPV6_ADDR,), (MARK, IPV4_ADDR))
TUNNEL_ENDS = Map("tunnel-ends", (IPV4_ADDR,))
# Pod blocks whose packets must come through WireGuard. A set of ranges needs a second part.
ENCRYPTED_ONLY = Map("encrypted-only", (IPV4_ADDR, INET_PROTO), ranges=(4, 1))
OUTSIDERS = Map("outsiders", (IPV4_ADDR,))  # endpoints that are no pod's address
# (port . clients from and to): who may use it, where not everybody may
SOURCES = Map("sources", (IPV4_ADDR, INET_PROTO, INET_SERVICE, IPV4_ADDR), ranges=(4, 1, 2, 4))
SOURCES6 = Map("sources-ipv6", (*SOURCES.key[:3], IPV6_ADDR), ranges=(4, 1, 2, 16))
# Of ports with ClientIP affinity: their endpoints, and (client . port) -> endpoint. The first word
# of the data is for nobody: see `rules._count_of_service`.
AFFINE = Map("affine-endpoints", ENDPOINTS.key, (MARK, IPV4_ADDR, INET_SERVICE))
AFFINITY = Map(
    "affinity",
    (IPV4_ADDR, IPV4_ADDR, INET_PROTO, INET_SERVICE),
    (MARK, IPV4_ADDR, INET_SERVICE),
    learned=65_536,
)
# NetworkPolicies; a class is what policies cannot tell apart (see `policy.compiler`)
ISOLATED = Map("isolated", (IPV4_ADDR, MARK), (MARK, MARK, MARK))
PEERS = Map("peers", (IPV4_ADDR,), (MARK, MARK, MARK))
BLOCKS = Map("blocks", (IPV4_ADDR, MARK), (MARK, MARK, MARK), ranges=(4, 4))
BLOCKS6 = Map("blocks-ipv6", (IPV6_ADDR, MARK), (MARK, MARK, MARK), ranges=(16, 4))
ALLOWED = Map("allowed", (MARK, MARK, MARK, MARK), (MARK, MARK, MARK))
PORTS = Map("ports", (MARK, MARK, INET_PROTO, INET_SERVICE), ranges=(4, 4, 1, 2))
RELAYED = Map("relayed", (IPV4_ADDR,), (IPV4_ADDR,))  # pod elsewhere -> this host's relay address
MAPS = (
    SERVICES,
    ENDPOINTS,
    COUNTS,
    HAIRPINS,
    REFUSED,
    IPV4_PORTS,
    EXTERNALS,
    EXTERNALS6,
    SURROGATES,
    TUNNEL_ENDS,
    ENCRYPTED_ONLY,
    OUTSIDERS,
    SOURCES,
    SOURCES6,
    AFFINE,
    AFFINITY,
    ISOLATED,
    PEERS,
    BLOCKS,
    BLOCKS6,
    ALLOWED,
    PORTS,
    RELAYED,
)

# --- what a rule is made of: each step may load registers, or end the rule when it does not match


@frozen
class Payload:
    """Bytes of a header ("network" or "transport") into registers, zero-padded."""

    header: str
    offset: int
    length: int
    reg: int


@frozen
class Meta:
    """ "nfproto" or "l4proto" (1 byte), "iifname" or "oifname" (16 bytes) into registers."""

    key: str
    reg: int


@frozen
class Ct:
    """ "state" or "status" of the connection, a host-endian bit mask, into a register. Or the
    packet's "direction", one byte that is 1 for a reply."""

    key: str
    reg: int


@frozen
class CtAddress:
    """The address of the connection's client into registers: its own, or the one after SNAT."""

    reg: int
    ipv6: bool
    translated: bool = False


@frozen
class Cgroup:
    """The id (8 bytes, host-endian) of the cgroup at this level above the packet's socket. Ends the
    rule if there is no such socket or level."""

    level: int
    reg: int


@frozen
class Rewrite:
    """Writes an address into the network header and corrects the checksums. It is not NAT."""

    offset: int
    reg: int
    ipv6: bool


@frozen
class AddressType:
    """What the fib says of the destination (LOCAL: this host's own), host-endian."""

    reg: int


@frozen
class ReversePath:
    """The index of the device that leads to the source, host-endian; 0 when that is not the one
    that the packet came by."""

    reg: int


@frozen
class SourceDevice:
    """The name (16 bytes) of the device that leads to the source, whichever the packet came by; no
    letter when none does."""

    reg: int


@frozen
class Mask:
    """reg &= mask, over the mask's length."""

    reg: int
    mask: bytes


@frozen
class Compare:
    """Goes on only when the register holds `value` (or, with `negate`, anything else)."""

    reg: int
    value: bytes
    negate: bool = False


@frozen
class Load:
    reg: int
    value: bytes


@frozen
class Random:
    """A slot, 0 <= slot < below, host-endian into a register."""

    below: int
    reg: int


@frozen
class Lookup:
    """Goes on only when the map has the key that begins at `reg`; its data lands at `into`
    (None: a set, or a verdict map, whose verdict is then taken). With `negate`: a set, and only
    when it does not have the key."""

    map: str
    reg: int
    into: int | None = None
    negate: bool = False


@frozen
class Learn:
    """Adds key -> data to a learned map, or keeps what it has, for `seconds` from now. Ends the
    rule when the map is full."""

    map: str
    key: int
    data: int
    seconds: int


@frozen
class Log:
    """Copies the packet's headers to the process that listens to this nflog group, if any."""

    group: int


@frozen
class Limit:
    """Ends the rule for packets beyond this rate."""

    per_second: int
    burst: int


@frozen
class Duplicate:
    """Sends a copy of the packet by the route to the IPv4 address in a register."""

    reg: int


@frozen
class Dnat:
    address: int
    port: int
    ipv6: bool = False


@frozen
class Snat:
    address: int
    ipv6: bool = False


@frozen
class Masquerade:
    pass


@frozen
class Reject:
    """With a TCP reset, or with ICMP port unreachable."""

    tcp: bool
    ipv6: bool = False  # of ICMP; a reset goes either way


@frozen
class Drop:
    pass


@frozen
class Accept:
    """Done with this hook."""


@frozen
class Return:
    """Back to the rule after the one that jumped here."""


@frozen
class Jump:
    chain: str


@frozen
class Goto:
    """As Jump, and the packet does not come back."""

    chain: str


Step = (
    Payload
    | Meta
    | Ct
    | AddressType
    | ReversePath
    | SourceDevice
    | Mask
    | Compare
    | Load
    | Random
    | Lookup
    | Learn
    | Dnat
    | Snat
    | Masquerade
    | Reject
    | Drop
    | Accept
    | Return
    | Jump
    | Goto
    | Log
    | Limit
    | Duplicate
    | CtAddress
    | Cgroup
    | Rewrite
)


@frozen
class Rule:
    why: str  # stands as the rule's comment in the kernel; also how a changed rule is noticed
    steps: tuple[Step, ...]


@frozen
class Chain:
    name: str
    rules: tuple[Rule, ...]
    kind: str = ""  # "nat" or "filter" for a base chain
    hook: str = ""  # prerouting, input, forward, output, postrouting
    priority: int = 0


@frozen
class Program:
    """`prefix`: twelve bytes, where the table is for both families; b"" for IPv4 only. `pods`: all
    that pods' addresses are of."""

    marker: str  # the table's comment; another marker means another program: replace it whole
    chains: tuple[Chain, ...]
    prefix: bytes = b""
    pods: IPv4Network | None = None
    maps: tuple[Map, ...] = field(default=MAPS)

    @property
    def family(self) -> int:
        """Of the table."""
        return INET if self.prefix else IPV4


WIRE = b"edgek-wg\0"  # as a device's name is compared: with its end
ESTABLISHED, RELATED, NEW = 2, 4, 8  # conntrack state bits
DST_NAT = 1 << 5  # conntrack status bit: IPS_DST_NAT
LOCAL = 2  # RTN_LOCAL
