"""Deletes conntrack entries whose translation is out of date, and counts connections.

A UDP flow keeps its first endpoint for as long as packets arrive. Its entry is deleted when that
endpoint goes away, or when a Service that had no endpoint gets one.

TCP connections end by themselves, but an unanswered SYN to a dead host captures its source port for
two minutes. So when a host fails, unanswered connections to its pods are deleted and the client's
next SYN reaches another endpoint. Established connections stay, because the host may return.

Each case costs one dump of the host's UDP or TCP flows. Source: nfnetlink_conntrack.h.
"""

from __future__ import annotations

import struct
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Set

from edgek.errors import NetworkUnavailable
from edgek.network.addresses.ipam import span
from edgek.network.nftables.expressions import IPV4, IPV6, NODE_PORT_ADDRESS, TCP, UDP
from edgek.network.nftables.headers import map_address
from edgek.network.nftables.nfnl import CTNETLINK, NESTED, Netfilter, attr, attrs
from edgek.network.nftables.render import Stale, port_key, target

CT_GET, CT_DELETE = 1, 2
TUPLE_ORIG, TUPLE_REPLY, STATUS, ID, ZONE, FILTER = 1, 2, 3, 12, 18, 25
SEEN_REPLY = 1 << 1  # of STATUS (linux/netfilter/nf_conntrack_common.h)
IP, PROTO = 1, 2
FILTER_PROTO_NUM = 1 << 3
ENOENT = 2
PROTOINFO, PROTOINFO_TCP, TCP_STATE = 4, 1, 1
_ESTABLISHED = attr(TCP_STATE, bytes([3]))  # TCP_CONNTRACK_ESTABLISHED


class Conntrack:
    """One ctnetlink socket. Blocking; not for two threads at once. `prefix`: twelve bytes, that of
    the cluster's IPv6 addresses; b"" without any."""

    def __init__(self, prefix: bytes = b"") -> None:
        self._netfilter = Netfilter()
        self._prefix = prefix
        self._families = (IPV4, IPV6) if prefix else (IPV4,)

    def close(self) -> None:
        self._netfilter.close()

    def forget(self, stale: Iterable[Stale]) -> int:
        """Deletes the flows and says how many. Raises NetworkUnavailable."""
        wanted = frozenset(stale)
        if not wanted:
            return 0
        found = [flow for flow in self._flows(UDP) if _is_stale(flow, wanted)]
        return self._delete(found)

    def give_up(self, blocks: Iterable[str]) -> int:
        """Deletes the TCP flows to addresses in these blocks ("10.42.1.0/24") that were never
        answered, and says how many. Raises NetworkUnavailable."""
        spans = [span(block) for block in blocks]
        found = [
            flow
            for flow in (self._flows(TCP) if spans else ())
            if not flow.answered
            and any(
                first <= int.from_bytes(flow.reply_address, "big") < first + size
                for first, size in spans
            )
        ]
        return self._delete(found)

    def audit(self, allowed: Mapping[bytes, Set[bytes]], service_cidr: str) -> int:
        """Deletes every UDP flow that no present port would make: to a key of `allowed` but to
        none of its targets, or to a Service address that has no port. For the start of an agent,
        whose predecessor may have died between changing the table and forgetting."""
        first, size = span(service_cidr)
        found = [
            flow
            for flow in self._flows(UDP)
            if not _is_allowed(flow, allowed)
            or (
                first <= int.from_bytes(flow.address, "big") < first + size
                and port_key(flow.address, UDP, flow.port) not in allowed
            )
        ]
        return self._delete(found)

    def established(self) -> Counter[tuple[bytes, int, bytes]]:
        """Count the established TCP connections that this host translated, by the address and port
        that the client called and the target. Raises NetworkUnavailable."""
        return Counter(
            (flow.address, flow.port, to)
            for flow in self._flows(TCP, containing=_ESTABLISHED)
            if (to := _goes_to(flow)) and flow.is_established()
        )

    def _flows(self, protocol: int, containing: bytes = b"") -> Iterator[_Flow]:
        """`containing` skips flows without these bytes, which is much faster than parsing them."""
        proto = attr(PROTO | NESTED, attr(1, bytes([protocol])))
        only = attr(1, struct.pack("=I", FILTER_PROTO_NUM)) + attr(2, struct.pack("=I", 0))
        body = attr(TUPLE_ORIG | NESTED, proto) + attr(FILTER | NESTED, only)
        for family in self._families:
            try:
                answers = self._netfilter.dump(CTNETLINK, CT_GET, body, family)
            except NetworkUnavailable:  # a kernel before 5.8 knows no filter: all flows, then
                answers = self._netfilter.dump(CTNETLINK, CT_GET, b"", family)
            for message in answers:
                if containing not in bytes(message.body):
                    continue
                flow = _Flow(family, dict(attrs(message.body)), self._prefix)
                if flow.protocol == protocol:
                    yield flow

    def _delete(self, flows: list[_Flow]) -> int:
        for flow in flows:
            code = self._netfilter.request(CTNETLINK, CT_DELETE, flow.name(), flow.family)
            if code not in (0, ENOENT):
                raise NetworkUnavailable(f"forget flow: errno {code}")
        return len(flows)


class _Flow:
    __slots__ = (
        "_parts",
        "address",
        "answered",
        "family",
        "masqueraded",
        "port",
        "protocol",
        "reply_address",
        "reply_port",
    )

    def __init__(self, family: int, parts: dict[int, memoryview], prefix: bytes) -> None:
        self.family = family
        self._parts = parts
        self.protocol, source, self.address, self.port = _tuple(parts[TUPLE_ORIG], prefix)
        _, self.reply_address, back_to, _ = _tuple(parts[TUPLE_REPLY], prefix)
        self.reply_port = _source_port(parts[TUPLE_REPLY])
        self.masqueraded = back_to != source
        status = parts.get(STATUS)
        self.answered = status is None or bool(int.from_bytes(status, "big") & SEEN_REPLY)

    def is_established(self) -> bool:
        tcp = dict(attrs(self._parts.get(PROTOINFO, memoryview(b"")))).get(PROTOINFO_TCP)
        return self.answered and tcp is not None and _ESTABLISHED in bytes(tcp[:8])

    def name(self) -> bytes:
        """What tells the kernel exactly this flow."""
        return b"".join(
            attr(n | (NESTED if n == TUPLE_ORIG else 0), bytes(self._parts[n]))
            for n in (TUPLE_ORIG, ID, ZONE)
            if n in self._parts
        )


def _tuple(raw: memoryview, prefix: bytes) -> tuple[int, bytes, bytes, int]:
    """protocol, source, destination, destination port"""
    parts = dict(attrs(raw))
    ip, proto = dict(attrs(parts[IP])), dict(attrs(parts[PROTO]))
    port = int.from_bytes(proto.get(3, b"\0\0"), "big")
    source, target = (bytes(ip.get(n, ip.get(n + 2, b""))) for n in (1, 2))  # IPv4's, or IPv6's
    return proto[1][0], map_address(source, prefix), map_address(target, prefix), port


def _source_port(raw: memoryview) -> int:
    return int.from_bytes(dict(attrs(dict(attrs(raw))[PROTO])).get(2, b"\0\0"), "big")


def _is_stale(flow: _Flow, wanted: frozenset[Stale]) -> bool:
    goes_to = _goes_to(flow)
    return any(Stale(key, goes_to) in wanted for key in _keys(flow))


def _is_allowed(flow: _Flow, allowed: Mapping[bytes, Set[bytes]]) -> bool:
    goes_to = _goes_to(flow)
    known = [allowed[key] for key in _keys(flow) if key in allowed]
    return not known or any(goes_to in (targets or {b""}) for targets in known)


def _goes_to(flow: _Flow) -> bytes:
    if flow.reply_address == flow.address and flow.reply_port == flow.port:
        return b""
    return target(flow.reply_address, flow.reply_port)


def _keys(flow: _Flow) -> tuple[bytes, ...]:
    """The port it was sent to: as a Service address, and as a NodePort (which a flow that only
    left masqueraded to some port of the world cannot be: it would lose its source port)."""
    vip = port_key(flow.address, UDP, flow.port)
    if flow.masqueraded and not _goes_to(flow):
        return (vip,)
    return vip, port_key(NODE_PORT_ADDRESS, UDP, flow.port)
