"""Holds what the nftables maps should contain, and what has changed since the last `take`. Pure.

Two owners may claim the same port, for example after a partition. On every node the owner with the
lower key wins, and the other gets the port when the first releases it. A Service costs about 500
bytes.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from ipaddress import IPv4Network, collapse_addresses

from edgek.api.meta import ObjectKey
from edgek.network.nftables.expressions import (
    ALLOWED,
    BLOCKS,
    BLOCKS6,
    COUNTS,
    ENCRYPTED_ONLY,
    EXTERNALS,
    EXTERNALS6,
    HAIRPINS,
    ISOLATED,
    MAPS,
    NODE_PORT_ADDRESS,
    OUTSIDERS,
    PEERS,
    PORTS,
    RELAYED,
    SURROGATES,
    TUNNEL_ENDS,
)
from edgek.network.nftables.render import (
    Changes,
    Port,
    changes,
    counts_map,
    elements,
    port_key,
    split,
)

# maps that are not of Services: set whole, or element by element
EXTRAS = (
    HAIRPINS,
    EXTERNALS,
    EXTERNALS6,
    SURROGATES,
    TUNNEL_ENDS,
    ENCRYPTED_ONLY,
    OUTSIDERS,
    ISOLATED,
    PEERS,
    BLOCKS,
    BLOCKS6,
    ALLOWED,
    PORTS,
    RELAYED,
)


class DesiredState:
    """Desired state. `put` and `set_...` change it; `take` hands out what they changed."""

    def __init__(self, pods: IPv4Network | None = None) -> None:
        """`pods`: what pods' addresses are of; None: every endpoint is a pod's."""
        self._mask = 0 if pods is None else int(pods.netmask)
        self._pods = 0 if pods is None else int(pods.network_address)
        self._ports: dict[bytes, Port] = {}
        self._owner: dict[bytes, ObjectKey] = {}
        self._keys: dict[ObjectKey, tuple[bytes, ...]] = {}
        self._waiting: dict[bytes, dict[ObjectKey, Port]] = {}
        self._extras: dict[str, dict[bytes, bytes]] = {m.name: {} for m in EXTRAS}
        self._extras_moved: dict[tuple[str, bytes], bytes | None] = {}
        self._moved: dict[bytes, Port | None] = {}  # key -> what the last taker knew
        self._external: Counter[bytes] = Counter()  # IPv6 address -> how many ports are at it
        self._outside: Counter[bytes] = Counter()  # endpoint that is no pod's -> of how many ports

    def __len__(self) -> int:
        """Ports, not elements."""
        return len(self._ports)

    def put(self, owner: ObjectKey, ports: Iterable[Port]) -> None:
        """These and no others are the owner's ports now."""
        new = {p.key: p for p in ports}
        for key in self._keys.get(owner, ()):
            if key not in new:
                self._release(owner, key)
        for key, port in new.items():
            self._claim(owner, key, port)
        if new:
            self._keys[owner] = tuple(new)
        else:
            self._keys.pop(owner, None)

    def contested(self) -> dict[ObjectKey, ObjectKey]:
        """Who waits for a port that another has: loser -> winner."""
        return {
            loser: self._owner[key] for key, losers in self._waiting.items() for loser in losers
        }

    def set_hairpins(self, wanted: Mapping[bytes, bytes]) -> None:
        self.set_elements(HAIRPINS.name, wanted)

    def set_externals(self, addresses: Iterable[bytes]) -> None:
        """External addresses (4 or 16 bytes each) that a LoadBalancer has."""
        found = dict.fromkeys(addresses, b"")
        for map_ in (EXTERNALS, EXTERNALS6):
            mine = {a: data for a, data in found.items() if len(a) == map_.key_bytes}
            self.set_elements(map_.name, mine)

    def set_tunnel_ends(self, addresses: Iterable[bytes]) -> None:
        """Node addresses (4 bytes each) that frames of the tunnel may come from."""
        self.set_elements(TUNNEL_ENDS.name, dict.fromkeys(addresses, b""))

    def set_encrypted_only(self, blocks: Iterable[IPv4Network]) -> None:
        """Pod blocks whose packets, of every protocol, must come through WireGuard."""
        first_protocol, last_protocol = b"\0\0\0\0", b"\xff\0\0\0"
        keys = (
            block[0].packed + first_protocol + block[-1].packed + last_protocol
            for block in collapse_addresses(blocks)
        )
        self.set_elements(ENCRYPTED_ONLY.name, dict.fromkeys(keys, b""))

    def set_elements(self, name: str, wanted: Mapping[bytes, bytes]) -> None:
        """All that the map of that name shall hold: one of EXTRAS."""
        held = self._extras[name]
        for key in held.keys() | wanted.keys():
            self.put_element(name, key, wanted.get(key))

    def put_element(self, name: str, key: bytes, data: bytes | None) -> None:
        """One element of one of EXTRAS; None: it shall not be there."""
        held = self._extras[name]
        old = held.get(key)
        if old == data:
            return
        self._extras_moved.setdefault((name, key), old)
        if data is None:
            del held[key]
        else:
            held[key] = data

    def take(self) -> Changes:
        """What to do to the kernel since the last `take` or `settle`, and forgets it."""
        moved = ((was, self._ports.get(key)) for key, was in self._moved.items())
        found = changes(moved)
        add, delete = dict(found.add), dict(found.delete)
        for (name, key), old in self._extras_moved.items():
            new = self._extras[name].get(key)
            if old == new:
                continue
            if old is not None:
                delete[name] = [*delete.get(name, ()), key]
            if new is not None:
                add[name] = [*add.get(name, ()), (key, new)]
        self.settle()
        return Changes(add, delete, found.counts, found.stale, found.unlearn)

    def settle(self) -> None:
        """The kernel now holds all of this."""
        self._moved.clear()
        self._extras_moved.clear()

    def counts(self) -> frozenset[int]:
        """Return the chain ids in use."""
        return frozenset(p.chain_id for p in self._ports.values()) - {0}

    def ports(self) -> Iterator[Port]:
        return iter(self._ports.values())

    def port(self, key: bytes) -> Port | None:
        return self._ports.get(key)

    def called(self, address: bytes, protocol: int, number: int) -> tuple[ObjectKey, Port] | None:
        """Return the owner and the port that the table finds for this destination."""
        for at in (address, NODE_PORT_ADDRESS):
            key = port_key(at, protocol, number)
            if key in self._ports:
                return self._owner[key], self._ports[key]
        return None

    def reaches(self, owner: ObjectKey, address: bytes) -> bool:
        """Whether a port of the owner sends new connections there, by what was taken. True while
        anything is not taken."""
        mine = (k for k in self._keys.get(owner, ()) if self._owner.get(k) == owner)
        return bool(self._moved) or any(
            t.startswith(address) for k in mine for t in split(self._ports[k].targets)
        )

    def elements(self) -> dict[str, dict[bytes, bytes]]:
        """Everything that should stand, by map name. For a cold load prefer `stream`."""
        whole: dict[str, dict[bytes, bytes]] = {m.name: {} for m in MAPS}
        for name, key, data in self.stream():
            whole[name][key] = data
        return whole

    def stream(self) -> Iterator[tuple[str, bytes, bytes]]:
        """(map, key, data) of everything that should stand, without building it at once."""
        for key, data in counts_map(self.counts()).items():
            yield COUNTS.name, key, data
        for port in self._ports.values():
            yield from elements(port)
        for name, held in self._extras.items():
            for key, data in held.items():
                yield name, key, data

    # --- below ---------------------------------------------------------------------------------

    def _claim(self, owner: ObjectKey, key: bytes, port: Port) -> None:
        holder = self._owner.get(key)
        if holder is None or holder == owner:
            self._set(owner, key, port)
        elif owner < holder:
            self._waiting.setdefault(key, {}).pop(owner, None)
            self._waiting[key][holder] = self._ports[key]
            self._set(owner, key, port)
        else:
            self._waiting.setdefault(key, {})[owner] = port

    def _release(self, owner: ObjectKey, key: bytes) -> None:
        waiting = self._waiting.get(key, {})
        if self._owner.get(key) != owner:
            waiting.pop(owner, None)
        elif waiting:
            successor = min(waiting)
            self._set(successor, key, waiting.pop(successor))
        else:
            self._moved.setdefault(key, self._ports[key])
            self._count(self._ports[key], -1)
            del self._ports[key], self._owner[key]
        if not waiting:
            self._waiting.pop(key, None)

    def _set(self, owner: ObjectKey, key: bytes, port: Port) -> None:
        old = self._ports.get(key)
        self._owner[key] = owner
        if old != port:
            self._moved.setdefault(key, old)
            self._ports[key] = port
            self._count(port, 1)
            if old is not None:
                self._count(old, -1)

    def _count(self, port: Port, by: int) -> None:
        """What the kernel knows as long as some port needs it: an external address of IPv6 by its
        key, and endpoints that are no pods."""
        if address := port.external:
            known = _counted(self._external, address, by)
            self.put_element(SURROGATES.name, address, bytes(4) + port.key[:4] if known else None)
        for to in split(port.targets + port.draining) if self._mask else ():
            if int.from_bytes(to[:4]) & self._mask != self._pods:
                known = _counted(self._outside, to[:4], by)
                self.put_element(OUTSIDERS.name, to[:4], b"" if known else None)


def _counted(counter: Counter[bytes], key: bytes, by: int) -> bool:
    """Whether there is any left."""
    counter[key] += by
    if counter[key] > 0:
        return True
    del counter[key]
    return False
