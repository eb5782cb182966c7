"""Builds the chains n<k>, which spread a port's connections over its k endpoints. Pure.

A chain id encodes the endpoint count, the session affinity timeout and how sources are
restricted. Ports with the same id share a chain, so the number of chains does not grow with the
number of Services. With ClientIP affinity, the map `affinity`, which the kernel fills, is checked
first.

The ports of a sleeping Service lead to a chain that drops the first packet of each connection. The
kernel then discards its conntrack entry, so the repeated packet is looked up again. Like the other
chains, it is added when a port first needs it.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from enum import IntEnum

from edgek.network.nftables.expressions import (
    NODE_PORT_ADDRESS,
    Chain,
    Drop,
    Learn,
    Limit,
    Load,
    Log,
    Lookup,
    Meta,
    Payload,
    Random,
    Return,
    Rule,
    Step,
)
from edgek.network.nftables.headers import Family, families

_AFFINITY_AT, _GUARDED_AT = 11, 28  # bits of `way`: 1,024 endpoints and a day fit below each
_HOLD_AT = 30  # The guard has two bits.
WAKE_LIMIT_S = 60  # how long connections wait for a ready pod; Linux clients try for 127 s
LOG_GROUP = 25963  # "ek" in ASCII
# This bounds the agent's work until it has moved a busy port to WAKING, which logs nothing.
LOG_LIMIT = Limit(per_second=1000, burst=200)


class Hold(IntEnum):
    """What happens to new connections to a Service that has no ready endpoint."""

    NONE = 0  # They are refused.
    ASLEEP = 1  # They are dropped, and the agent is told.
    WAKING = 2  # They are dropped.


class SourceGuard(IntEnum):
    """Under which address `sources` lists the clients that a port serves."""

    NONE = 0  # It serves every client.
    ADDRESS = 1  # the packet's own
    NODE_PORT = 2  # NODE_PORT_ADDRESS


_GUARD_SUFFIXES = ("", "-guarded", "-guarded-node-port")


def hold_chain_id(hold: Hold, guard: SourceGuard = SourceGuard.NONE) -> int:
    return hold << _HOLD_AT | guard << _GUARDED_AT


def chain_id(count: int, affinity_s: int = 0, guard: SourceGuard = SourceGuard.NONE) -> int:
    """Encode the endpoint count, the affinity timeout (0 for none) and the guard."""
    return count | affinity_s << _AFFINITY_AT | guard << _GUARDED_AT


def chain_of(chain_id: int) -> str:
    """Its chain: "n3", "n3-10800s" with affinity, "n3-guarded", "asleep"."""
    count, seconds, guard = _parts(chain_id)
    hold = Hold(chain_id >> _HOLD_AT)
    name = hold.name.lower() if hold else f"n{count}"
    if seconds:
        name += f"-{seconds}s"
    return name + _GUARD_SUFFIXES[guard]


def chain_id_of(chain: str) -> int | None:
    """Return the id of the chain with this name, or None if it is not a balancing chain."""
    suffixes = "|".join(_GUARD_SUFFIXES)
    found = re.fullmatch(rf"(?:(asleep|waking)|n([0-9]+)(?:-([0-9]+)s)?)({suffixes})", chain)
    if found is None:
        return None
    guard = SourceGuard(_GUARD_SUFFIXES.index(found[4]))
    if found[1]:
        return hold_chain_id(Hold[found[1].upper()], guard)
    return chain_id(int(found[2]), int(found[3] or 0), guard)


def _parts(chain_id: int) -> tuple[int, int, SourceGuard]:
    """Count, seconds, guard."""
    seconds = (chain_id & (1 << _GUARDED_AT) - 1) >> _AFFINITY_AT
    return chain_id & (1 << _AFFINITY_AT) - 1, seconds, SourceGuard(chain_id >> _GUARDED_AT & 3)


def count_chain(chain_id: int, prefix: bytes = b"") -> Chain:
    """One of k slots, first under the packet's own address, else as a NodePort. `prefix`: that of
    the program."""
    count, seconds, guard = _parts(chain_id)
    hold = Hold(chain_id >> _HOLD_AT)
    rules: list[Rule] = []
    for f in families(prefix):
        rules += _source_filter(f, guard) if guard else ()
        if not hold:
            rules += _affine(f, count, seconds) if seconds else _one_endpoint(f, count)
    if hold is Hold.ASLEEP:
        rules.append(Rule("tell the agent", (LOG_LIMIT, Log(LOG_GROUP))))
    if hold:
        rules.append(Rule("the client will try again", (Drop(),)))
    return Chain(chain_of(chain_id), tuple(rules))


def _called(f: Family, reg: int) -> Iterator[tuple[str, tuple[Step, ...]]]:
    """Yield each way to address a port: a suffix for the rule's comment, and the steps that load
    the address. They also overwrite the register before `reg`."""
    yield "", f.known(f.target, reg)
    if f.ipv6:
        yield " of an external address", f.external(reg)
    yield " of a node port", (Load(reg, NODE_PORT_ADDRESS),)


def _one_endpoint(f: Family, count: int) -> Iterator[Rule]:
    for of, address in _called(f, 1 if f.ipv6 else 0):
        yield Rule("one endpoint" + of, (*f.only, *address, *to_endpoint(f, count)))


def to_endpoint(f: Family, count: int) -> tuple[Step, ...]:
    """Translate to an endpoint of the port whose address is in register 0, or for IPv6 in 1.

    The endpoint lands where the rule has loaded something before, so that nft can list it."""
    at, to = (1, 3) if f.ipv6 else (0, 0)
    port = (Meta("l4proto", at + 1), Payload("transport", 2, 2, at + 2), Random(count, at + 3))
    return (*port, Lookup("endpoints", at, into=to), *f.dnat(to, to + 1))


def _source_filter(f: Family, guard: SourceGuard) -> Iterator[Rule]:
    """At a LoadBalancer's address, a client that is not translated is refused by
    `rules._refused_external`. At any other it would reach the host's own programs, so it is
    dropped."""
    address = f.external(1) if f.ipv6 else f.key(f.target, 1)
    if guard is SourceGuard.NODE_PORT:
        address = (Load(1, NODE_PORT_ADDRESS),)
    port = (Meta("l4proto", 2), Payload("transport", 2, 2, 3))
    if f.ipv6:
        client = Payload("network", f.source - 12, 16, 4), Lookup("sources-ipv6", 1, negate=True)
    else:
        client = Payload("network", f.source, 4, 4), Lookup("sources", 1, negate=True)
    may_not = (*address, *port, *client)
    if guard is SourceGuard.ADDRESS:
        yield Rule("client that may not", (*f.only, *f.is_balanced(), *may_not, Return()))
    yield Rule("client that may not, at any other address", (*f.only, *may_not, Drop()))


def _affine(f: Family, count: int, seconds: int) -> Iterator[Rule]:
    """Use the client's previous endpoint, or pick and remember one, or only pick one if the map is
    full. Registers 0 to 3 hold the client and port, 5 and 6 the endpoint. The loads into 4 to 6
    only let nft list the rule. IPv6 clients with the same last four bytes share an endpoint."""
    nothing = NODE_PORT_ADDRESS
    ready = (Load(5, nothing), Load(6, nothing))
    learn = (Load(4, nothing), Learn("affinity", 0, 4, seconds))
    pick = (*ready, Random(count, 4), Lookup("affine-endpoints", 1, into=4))
    attempts = (
        ("the client's endpoint", (*ready, Lookup("affinity", 0, into=4), *learn)),
        ("one endpoint, remembered", (*pick, *learn)),
        ("one endpoint", pick),
    )
    for why, how in attempts:
        for of, address in _called(f, 1):
            client = (*f.only, *address, *f.key(f.source, 0))
            port = (Meta("l4proto", 2), Payload("transport", 2, 2, 3))
            yield Rule(why + of, (*client, *port, *how, *f.dnat(5, 6)))
